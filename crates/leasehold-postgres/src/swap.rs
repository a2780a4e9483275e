//! The driver's compare-and-swap: writes, extends and removes entries, and notifies listeners.
//!
//! A write is one `UPDATE` or `INSERT` whose condition compares the version, and whether the entry is live.
//! If another transaction has locked the row, the write waits for at most a second, and PostgreSQL then
//! compares again. Extensions and removals handle many entries in one statement. They never wait, but skip
//! locked rows, so one row does not delay the others. The writes of concurrent callers are first tried in the
//! same way; see [`batch`](crate::batch).

use crate::{
    batch::{Delete, ExpectedState, Notify, Put},
    channel,
    driver::PostgresDriver,
    entry::{Keys, StoredEntry, VALUE_COLUMN, VERSION_COLUMN, random, request_index},
    error::Fault,
    pool::{Answer, BatchOutcome, Reservation},
    statements::Statement,
};
use leasehold_core::{
    BootClock, Clock, Moment, StoreErrorKind,
    driver::{
        Attachment, Collection, Condition, DriverError, Entry, Liveness, Swap, Swapped, Version, Write,
        or_doubt, renewal_patience,
    },
    internal::link::is_renewal,
};
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};
use tokio_postgres::{Row, types::ToSql};

/// The most attempts of a write that changes no row, although a later read finds its condition met. This
/// happens if another process changes the entry back and forth.
const MAX_PUT_ATTEMPTS: usize = 3;
/// The pause before each attempt to extend or remove a locked row. A lock normally lasts for only one change.
const LOCK_RETRY_PAUSES_MS: [u64; 6] = [0, 1, 2, 5, 10, 30];
/// How long a write waits for its notification to be sent. After that, sending continues in the background. A
/// write that grants a lease does not wait at all.
const NOTIFY_TIMEOUT: Duration = Duration::from_millis(200);

/// The new version, in the row that a single write returns.
const SINGLE_VERSION_COLUMN: usize = 0;
/// Whether the entry's channel has listeners, in the row that a single write returns.
const SINGLE_LISTENERS_COLUMN: usize = 1;
/// Whether the entry's channel has listeners, in the row of a batched write. Null if that is unknown.
const BATCH_LISTENERS_COLUMN: usize = 7;

type SwapResults = Vec<Result<Swapped, DriverError>>;

impl PostgresDriver {
    /// Writes one value if the swap's condition holds, and notifies listeners. An ephemeral write first opens
    /// this process's session, the advisory lock with which the entry ends.
    pub(crate) async fn put(&self, swap: &Swap, value: &Arc<str>) -> Result<Swapped, DriverError> {
        // A lease with several holders is renewed by a put. The put may use any connection, and another one
        // to read a conflict. So if its answer is late, all connections are marked as possibly dead
        // ("doubted").
        let may_renew = swap.key.collection == Collection::Lease && !swap.confirmed && swap.ttl.is_some();
        let doubt_after = may_renew.then(|| self.pool.server.limits.renewal_patience());
        or_doubt(doubt_after, pin!(self.send_put(swap, value)), || self.pool.doubt_all()).await
    }

    /// Sends a write, in a batch if there are other callers.
    async fn send_put(&self, swap: &Swap, value: &Arc<str>) -> Result<Swapped, DriverError> {
        let put = Put {
            key: swap.key.clone(),
            value: value.clone(),
            stamp: random(),
            ttl: swap.ttl.map(|ttl| ttl.as_secs_f64()),
            session: if swap.ephemeral {
                Some(self.session.wait_for_key(swap.ttl.unwrap_or_default()).await?)
            } else {
                None
            },
            keeps_attachment: swap.attachment == Attachment::Keep,
            channel: channel::for_group(swap.key.collection, &swap.key.group),
            expected: expected_state(&swap.condition)?,
            is_unconditional: swap.condition == Condition::Always,
        };

        // Messages are not batched, because a batch may be resent and would then deliver them twice. Writes
        // with an attachment are not batched either, because a large one would delay the rest of the batch.
        let fits_batch =
            swap.key.collection != Collection::Message && !matches!(swap.attachment, Attachment::Put(_));
        let caller = fits_batch.then(|| self.pool.batchers.puts.enter());
        let Some(caller) = &caller else { return self.put_alone(swap, &put, None).await };
        // Without concurrent callers, a write is sent on its own. A renewal always uses the batch statement,
        // because that waits for no lock, and reports a conflict in the same round trip.
        let prefers_own_statement = !caller.has_company() && !is_renewal();
        // If no connection can be reserved, the write falls back to the batch statement too.
        if prefers_own_statement && let Some(reservation) = self.pool.try_reserve() {
            return self.put_alone(swap, &put, Some(reservation)).await;
        }

        let sent_at = BootClock.now();
        let mut outcome = self.pool.query_in_batch(caller, || put.clone()).await;
        if matches!(outcome, BatchOutcome::NotExecuted) {
            // There was no batch, or it failed for another entry. Send this write as a batch of one, so that
            // it does not queue behind writes that wait for a locked row.
            outcome = self.pool.query_as_own_batch(put.clone()).await;
        }
        match outcome {
            BatchOutcome::Answered(answer) => {
                if let Some(swapped) = self.finish_batched_put(swap, &put, answer, sent_at).await? {
                    return Ok(swapped);
                }
            }
            BatchOutcome::Failed(error) => return Err(error),
            BatchOutcome::NotExecuted => {}
        }
        // The batch skipped the write or was rolled back, probably because of a lock, so wait for the row.
        self.put_alone(swap, &put, Some(self.pool.reserve_for_locked().await)).await
    }

    /// Returns the result of a batched write, and notifies listeners if it succeeded. Returns `None` if the
    /// batch has skipped the write.
    async fn finish_batched_put(
        &self,
        swap: &Swap,
        put: &Put,
        answer: Answer,
        sent_at: Moment,
    ) -> Result<Option<Swapped>, DriverError> {
        let row = answer.rows.first();

        // A row without a value means that the entry was written. Its last column tells whether there are
        // listeners.
        if let Some(row) = row
            && matches!(row.try_get::<_, Option<&str>>(VALUE_COLUMN), Ok(None))
        {
            let version = read_version(row, VERSION_COLUMN)?;
            match row.try_get(BATCH_LISTENERS_COLUMN).map_err(Fault::from)? {
                Some(false) => {}
                Some(true) => self.notify(swap, put, &version).await,
                // Another writer held the channel's lock, so there was no listener then. One may have
                // subscribed before our commit, so the notification is sent, but not awaited.
                None => drop(self.start_notifying(swap, put, &version)),
            }
            return Ok(Some(Swapped::Done(version)));
        }

        // An entry that seems to have vanished may be hidden by row security, which only a read reports.
        let seems_gone = row.is_none() && put.expected.is_some();
        if seems_gone || answer.earlier_error.is_some() {
            return self.finish_unapplied_put(swap, put, answer.earlier_error).await;
        }

        let stored_entry = row.map_or(Ok(None), |row| self.read_row(swap.key.collection, row, sent_at))?;
        let entry = stored_entry.map(|stored_entry| stored_entry.entry);
        Ok(find_conflict(swap, entry))
    }

    /// Writes one value with a statement of its own, which waits for a locked row. Makes up to
    /// [`MAX_PUT_ATTEMPTS`] attempts, of which only the first uses `reservation`.
    async fn put_alone(
        &self,
        swap: &Swap,
        put: &Put,
        mut reservation: Option<Reservation<'_>>,
    ) -> Result<Swapped, DriverError> {
        let Put { ref value, stamp, ttl, session, keeps_attachment, channel, is_unconditional, .. } = *put;
        let attachment_bytes = match &swap.attachment {
            Attachment::Put(bytes) => Some(&**bytes),
            Attachment::Keep | Attachment::Delete => None,
        };
        let permanent = swap.key.collection.is_permanent();

        let statements = &self.pool.server.statements;
        let is_message = swap.key.collection == Collection::Message;
        let (statement, condition_values): (&Statement, [&(dyn ToSql + Sync); 2]) = match &put.expected {
            Some(ExpectedState { version, is_live }) => (&statements.replace, [version, is_live]),
            None if is_message => (&statements.send, [&is_unconditional, &permanent]),
            None => (&statements.create, [&is_unconditional, &permanent]),
        };

        let collection = swap.key.collection.as_str();
        let name = &*swap.key.group;
        let item = &*swap.key.item;
        let values: [&(dyn ToSql + Sync); 12] = [
            &collection,
            &name,
            &item,
            &&**value,
            &stamp,
            &ttl,
            &session,
            &keeps_attachment,
            &attachment_bytes,
            &channel,
            condition_values[0],
            condition_values[1],
        ];

        for _ in 0..MAX_PUT_ATTEMPTS {
            let answer = match reservation.take() {
                Some(reservation) => self.pool.query_reserved(reservation, statement, &values).await,
                None => self.pool.query_blocking(statement, &values).await,
            };
            let answer = match answer {
                // The message may have been stored, and its receiver must then still be notified.
                Err(error)
                    if is_message && error.is_unknown() && *error.kind() == StoreErrorKind::Unreachable =>
                {
                    Answer { rows: Vec::new(), earlier_error: Some(error) }
                }
                answer => answer?,
            };

            if let Some(swapped) = self.finish_single_put(swap, put, answer).await? {
                return Ok(swapped);
            }
        }

        // The condition holds, yet nothing was written. The statement also requires the entry's session to be
        // alive, so that is the likely cause.
        if swap.ephemeral {
            self.session.request_check();
            return Err(StoreErrorKind::SessionMissing.into());
        }
        Err(StoreErrorKind::Locked(Duration::ZERO).into())
    }

    /// Returns the result of a write that was sent alone, and notifies listeners if it succeeded. Returns
    /// `None` if the write must be repeated.
    async fn finish_single_put(
        &self,
        swap: &Swap,
        put: &Put,
        answer: Answer,
    ) -> Result<Option<Swapped>, DriverError> {
        if let Some(row) = answer.rows.first() {
            let version = read_version(row, SINGLE_VERSION_COLUMN)?;
            let has_listeners: bool = row.try_get(SINGLE_LISTENERS_COLUMN).map_err(Fault::from)?;
            if has_listeners {
                self.notify(swap, put, &version).await;
            }
            return Ok(Some(Swapped::Done(version)));
        }

        self.finish_unapplied_put(swap, put, answer.earlier_error).await
    }

    /// Returns the result of a write that changed nothing at its last attempt; `None` if it must be repeated.
    /// `earlier_error` is the error of an earlier attempt, which may have been carried out. If it was,
    /// listeners are notified.
    async fn finish_unapplied_put(
        &self,
        swap: &Swap,
        put: &Put,
        earlier_error: Option<DriverError>,
    ) -> Result<Option<Swapped>, DriverError> {
        let Some(earlier_error) = earlier_error else {
            let stored_entry = self.read(std::slice::from_ref(&swap.key)).await.pop().transpose()?;
            let entry = stored_entry.flatten().map(|stored_entry| stored_entry.entry);
            return Ok(find_conflict(swap, entry));
        };
        // The earlier write is confirmed by rewriting its row, which waits for the standbys. A read would not
        // be enough: a session that is terminated while it waits for a synchronous standby leaves its commit
        // only on the primary.
        let collection = swap.key.collection.as_str();
        let name = &*swap.key.group;
        let item = &*swap.key.item;
        let confirm = &self.pool.server.statements.confirm;
        let answer = self.pool.query_blocking(confirm, &[&collection, &name, &item, &put.stamp]).await;
        let version = match answer.map_err(|error| error.with_unknown(true))?.rows.first() {
            Some(row) => read_version(row, SINGLE_VERSION_COLUMN)?,
            None => return Err(earlier_error),
        };
        // The lost answer would have said whether there are listeners, so assume that there are.
        self.notify(swap, put, &version).await;
        Ok(Some(Swapped::Done(version)))
    }

    /// Notifies listeners. If that fails, they find the change later by themselves.
    async fn notify(&self, swap: &Swap, put: &Put, version: &Version) {
        let Some(task) = self.start_notifying(swap, put, version) else { return };
        // A process may exit right after a release or a message, so those wait for the notification. A
        // process that has just acquired a lease keeps running, and is not delayed.
        if !is_grant(swap) {
            timeout(NOTIFY_TIMEOUT, task).await.ok();
        }
    }

    /// Sends the notification in a task of its own, because the change must be announced even if the caller
    /// stops waiting. Returns `None` if the entry has no channel.
    fn start_notifying(&self, swap: &Swap, put: &Put, version: &Version) -> Option<JoinHandle<()>> {
        let channel = channel::name(self.pool.server.config.schema(), put.channel?);
        let entry = Entry {
            version: version.clone(),
            value: put.value.clone(),
            liveness: swap.ttl.map_or(Liveness::Expired, Liveness::Live),
            session: put.session.map(|session| session.to_string().into()),
        };
        let pool = self.pool.clone();
        let notify = Notify { channel, text: channel::encode(&swap.key, &entry) };
        let uses_renewal_slot = is_grant(swap);
        Some(self.pool.server.runtime.spawn(async move {
            let caller = pool.batchers.notifications.enter();
            let mut outcome = pool.query_in_batch(&caller, || notify.clone()).await;
            if !caller.has_company() {
                // No batch was formed. A grant is announced on the renewal connection, so that the holder's
                // next write finds the write connection idle and does not open another.
                outcome = if uses_renewal_slot {
                    pool.query_on_renewal_slot(notify).await
                } else {
                    pool.query_as_own_batch(notify).await
                };
            }
            let error = match outcome {
                BatchOutcome::Answered(_) => return,
                BatchOutcome::Failed(error) => Some(error.kind().to_string()),
                BatchOutcome::NotExecuted => None,
            };
            tracing::debug!(error, "could not notify other replicas of a change");
        }))
    }

    /// Removes one entry whatever its version, in a batch if there are other callers.
    pub(crate) async fn delete(&self, swap: &Swap) -> SwapResults {
        let caller = self.pool.batchers.deletes.enter();
        match self.pool.query_in_batch(&caller, || Delete(swap.key.clone())).await {
            BatchOutcome::Failed(error) => vec![Err(error)],
            BatchOutcome::Answered(Answer { rows, .. }) if !rows.is_empty() => {
                vec![read_version(&rows[0], VERSION_COLUMN).map(Swapped::Done)]
            }
            // No batch ran, or the row was missing or locked. `change_all` handles each of these cases.
            _ => self.change_all(&self.pool.server.statements.delete, &[swap]).await,
        }
    }

    /// Extends or removes entries, all in one statement. Locked rows are retried a few times, and then fail
    /// with `Locked`.
    pub(crate) async fn change_all(&self, statement: &Statement, swaps: &[&Swap]) -> SwapResults {
        let mut results: Vec<Option<Result<Swapped, DriverError>>> = vec![None; swaps.len()];
        let mut pending: Vec<usize> = (0..swaps.len()).collect();
        // Whether an attempt lost its answer. If so, all errors get an unknown outcome, even `Locked`: the
        // session of that attempt may be the one that holds the locks.
        let mut may_have_written = false;
        for pause in LOCK_RETRY_PAUSES_MS {
            if pause > 0 {
                sleep(Duration::from_millis(pause)).await;
            }
            let pending_swaps: Vec<&Swap> = pending.iter().map(|index| swaps[*index]).collect();
            match self.try_change_all(statement, &pending_swaps, &mut may_have_written).await {
                Ok(attempt_results) => {
                    for (index, result) in pending.iter().zip(attempt_results) {
                        results[*index] = result;
                    }
                }
                Err(error) => {
                    for index in &pending {
                        results[*index] = Some(Err(error.clone()));
                    }
                }
            }
            pending.retain(|index| results[*index].is_none());
            if pending.is_empty() {
                break;
            }
        }

        let waited = Duration::from_millis(LOCK_RETRY_PAUSES_MS.iter().sum());
        let locked_error = || Err(StoreErrorKind::Locked(waited).into());
        let with_outcome =
            |error: DriverError| if may_have_written { error.with_unknown(true) } else { error };
        results.into_iter().map(|result| result.unwrap_or_else(locked_error).map_err(with_outcome)).collect()
    }

    /// Runs the statement once. Returns a result for each entry, or `None` for one that was skipped because
    /// of a lock. Sets `may_have_written` if the pool had to resend the statement after losing an answer.
    async fn try_change_all(
        &self,
        statement: &Statement,
        swaps: &[&Swap],
        may_have_written: &mut bool,
    ) -> Result<Vec<Option<Result<Swapped, DriverError>>>, DriverError> {
        let Keys { collections, names, items } = swaps.iter().map(|swap| &swap.key).collect();
        let mut versions = Vec::new();
        let mut live_flags = Vec::new();
        let mut ttls = Vec::new();
        for swap in swaps {
            let expected = expected_state(&swap.condition)?;
            versions.push(expected.map(|state| state.version));
            live_flags.push(expected.map(|state| state.is_live));
            ttls.push(swap.ttl.map(|ttl| ttl.as_secs_f64()));
        }
        let values: [&(dyn ToSql + Sync); 6] = [&collections, &names, &items, &versions, &live_flags, &ttls];

        let doubt_after = swaps.iter().filter_map(|swap| swap.ttl).min().map(renewal_patience);
        let answer =
            self.pool.query_or_doubt(self.pool.renewal_slot(), statement, &values, doubt_after).await?;
        *may_have_written |= answer.earlier_error.is_some();

        let mut results = vec![None; swaps.len()];
        for row in &answer.rows {
            if let Some(result) = results.get_mut(request_index(row)?) {
                *result = Some(Ok(Swapped::Done(read_version(row, VERSION_COLUMN)?)));
            }
        }

        // An entry without a row has either failed its condition or was locked. Reading it tells which.
        let pending: Vec<usize> = (0..swaps.len()).filter(|index| results[*index].is_none()).collect();
        if pending.is_empty() {
            return Ok(results);
        }
        let keys: Vec<_> = pending.iter().map(|index| swaps[*index].key.clone()).collect();
        for (index, stored_entry) in pending.into_iter().zip(self.read(&keys).await) {
            results[index] = match stored_entry {
                Ok(stored_entry) => self.result_of_unapplied_change(swaps[index], stored_entry).map(Ok),
                Err(error) => Some(Err(error)),
            };
        }
        Ok(results)
    }

    /// Returns the result of an extension or removal that changed no row; `None` if the row must have been
    /// locked. Also triggers a check of this process's session if the entry shows it as lost.
    fn result_of_unapplied_change(&self, swap: &Swap, stored_entry: Option<StoredEntry>) -> Option<Swapped> {
        let entry = stored_entry.map(|stored_entry| stored_entry.entry);
        self.check_session(entry.as_ref());
        match (&swap.write, entry) {
            // The entry is gone, as requested, so there is no version to report.
            (Write::Delete, None) if swap.condition == Condition::Always => Some(Swapped::Done("".into())),
            (_, entry) => find_conflict(swap, entry),
        }
    }

    /// Triggers a check of this process's session, if the entry shows that the server does not see it.
    fn check_session(&self, entry: Option<&Entry>) {
        if let Some(Entry { liveness: Liveness::Orphaned, session: Some(session), .. }) = entry
            && self.session.has_id(session)
        {
            self.session.request_check();
        }
    }
}

/// Returns a conflict if `entry` fails the condition of `swap`.
fn find_conflict(swap: &Swap, entry: Option<Entry>) -> Option<Swapped> {
    if swap.condition.holds(entry.as_ref()) { None } else { Some(Swapped::Conflict(entry)) }
}

/// Returns the state that `condition` compares an existing entry with, if any.
fn expected_state(condition: &Condition) -> Result<Option<ExpectedState>, DriverError> {
    match condition {
        Condition::Unchanged { version, live } => {
            Ok(Some(ExpectedState { version: parse_version(version)?, is_live: *live }))
        }
        Condition::Absent | Condition::Always => Ok(None),
    }
}

/// Whether `swap` grants a lease to a holder.
fn is_grant(swap: &Swap) -> bool {
    swap.key.collection == Collection::Lease && swap.confirmed
}

/// Reads the version that a statement returned.
fn read_version(row: &Row, column: usize) -> Result<Version, DriverError> {
    Ok(row.try_get::<_, i64>(column).map_err(Fault::from)?.to_string().into())
}

/// Parses a version into the number that the table stores.
fn parse_version(version: &str) -> Result<i64, DriverError> {
    version.parse().map_err(|_| StoreErrorKind::Other.into())
}
