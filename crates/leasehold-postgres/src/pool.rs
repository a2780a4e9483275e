//! The connection pool, which chooses a connection for each statement, and retries when that is safe.
//!
//! # Choosing a connection
//! A connection answers in order, so a statement that waits for a row lock delays all those behind it, and a
//! delayed renewal can lose a lease. The pool therefore has two kinds of [`Slot`]:
//!
//! - The *renewal slot* runs lease renewals and reads, which never wait for a row lock.
//! - The *write slots* run writes, which may wait for up to [`LOCK_TIMEOUT`]. If there are several, the pool
//!   tries to keep one unblocked for batches, which skip locked rows.
//!
//! The pool moves a write to the renewal slot in these cases:
//!
//! - There is no write slot.
//! - No lease has been renewed yet, no write slot is open, and few requests are queued.
//! - No unblocked write slot is open. Writes then borrow the renewal slot one at a time.
//! - The write is batched, and is itself part of a renewal.
//!
//! Callers may also choose the renewal slot themselves, for a statement that waits briefly or not at all.
//!
//! # Growing
//! A server may take no new connection, or take long over it, while the open ones work. So a write that would
//! prefer a closed slot starts its login in the background, and uses an open one. Reads and renewals move to a
//! write slot if their own connection has ended, and its replacement is refused.
//!
//! # Late answers
//! A connection whose answer is late is marked as *doubted*: it may be dead, or the server may only be slow.
//! The next request opens a replacement. A renewal cannot wait for that login, so it is hedged: it is sent on
//! both connections, and the first success counts.
//!
//! # Unknown outcomes
//! A write whose answer is lost may have been committed. Its error is then
//! [unknown](DriverError::is_unknown), and it is retried only if its [`Effect`] allows that.

mod slot;

use crate::{
    batch::{BatchRequest, Delete, Get, List, Notify, Put},
    connection::{Connection, Values},
    entry::request_index,
    error::{Fault, LOCK_TIMEOUT},
    server::Server,
    statements::{Effect, Statement},
};
use leasehold_core::{
    StoreErrorKind, Verb,
    driver::DriverError,
    internal::{
        link::{either_ok, inherit_renewal, is_renewal},
        sync::lock,
    },
};
use leasehold_net::{Batch, Batcher, Caller};
use slot::{BlockingGuard, ConnectResult, Slot};
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::timeout;
use tokio_postgres::{Row, types::ToSql};

/// The most requests that may queue on the renewal connection before writes open a connection of their own.
const MAX_QUEUED_REQUESTS: usize = 8;
/// How many times a request is retried after the server rolled it back because of a conflict.
const MAX_CONFLICT_RETRIES: u32 = 5;

/// The connections of a store.
pub(crate) struct Pool {
    pub(crate) server: Arc<Server>,
    pub(crate) batchers: Batchers,
    renewal_slot: Slot,
    /// Empty if the store is limited to one connection.
    write_slots: Box<[Slot]>,
    /// Set by the first renewal, and never cleared.
    has_renewals: AtomicBool,
    /// Held by a write that borrows the renewal connection, so that a renewal queues behind at most one
    /// borrower.
    borrow_lock: tokio::sync::Mutex<()>,
    /// Held while a slot is chosen and reserved. Otherwise two callers could each see two unblocked slots,
    /// and block both.
    reservation_lock: Mutex<()>,
}

/// The right to send a statement on a connection.
struct ConnectionPermit<'a> {
    slot: &'a Slot,
    /// The guard of `Pool::borrow_lock`, if `slot` is the renewal slot standing in for a write slot.
    _borrow_guard: Option<tokio::sync::MutexGuard<'a, ()>>,
}

impl<'a> ConnectionPermit<'a> {
    const fn new(slot: &'a Slot) -> Self {
        Self { slot, _borrow_guard: None }
    }
}

/// A slot chosen for a statement that may wait for a lock. Other writes avoid the slot until this is dropped.
pub(crate) struct Reservation<'a> {
    slot: &'a Slot,
    _blocking: BlockingGuard,
}

impl<'a> Reservation<'a> {
    fn new(slot: &'a Slot) -> Self {
        Self { slot, _blocking: slot.mark_blocking() }
    }
}

/// What the server answered.
pub(crate) struct Answer {
    pub(crate) rows: Vec<Row>,
    /// The error of an earlier attempt that may have been committed. If it is set, a missing row does not
    /// prove that the request changed nothing.
    pub(crate) earlier_error: Option<DriverError>,
}

/// The result of one request that was offered to a batch.
pub(crate) enum BatchOutcome {
    /// The batch succeeded. The answer has only the rows of this request.
    Answered(Answer),
    /// The batch failed, and resending the request would be unsafe or futile.
    Failed(DriverError),
    /// No batch was formed, or the server rolled it back. The caller may send the request alone.
    NotExecuted,
}

/// Collects concurrent requests into batches, separately for each kind of request.
pub(crate) struct Batchers {
    pub(crate) gets: Batcher<Get, BatchOutcome>,
    pub(crate) lists: Batcher<List, BatchOutcome>,
    pub(crate) puts: Batcher<Put, BatchOutcome>,
    pub(crate) deletes: Batcher<Delete, BatchOutcome>,
    pub(crate) notifications: Batcher<Notify, BatchOutcome>,
}

impl Batchers {
    fn new(write_slot_count: usize) -> Self {
        // A connection commits one statement at a time, so more batches than connections would only queue.
        let concurrent_commits = write_slot_count.max(1);
        Self {
            gets: Batcher::default(),
            lists: Batcher::default(),
            puts: Batcher::busy_with(concurrent_commits),
            deletes: Batcher::busy_with(concurrent_commits),
            notifications: Batcher::busy_with(1),
        }
    }
}

impl Pool {
    pub(crate) fn new(server: Arc<Server>) -> Self {
        let renewal_slot = Slot::new();
        let write_slots: Box<[Slot]> = (1..server.config.connections).map(|_| Slot::new()).collect();
        let batchers = Batchers::new(write_slots.len());
        Self {
            renewal_slot,
            write_slots,
            server,
            batchers,
            has_renewals: AtomicBool::new(false),
            borrow_lock: tokio::sync::Mutex::default(),
            reservation_lock: Mutex::default(),
        }
    }

    /// Returns the slot of the renewal connection, for requests that wait for no lock.
    pub(crate) const fn renewal_slot(&self) -> &Slot {
        &self.renewal_slot
    }

    /// Marks all connections as doubted. Requests in progress are not cancelled.
    pub(crate) fn doubt_all(&self) {
        self.renewal_slot.doubt();
        for slot in &self.write_slots {
            slot.doubt();
        }
    }

    /// Whether `write_count` more writes may use the renewal connection.
    ///
    /// A process that holds no lease has no renewals to delay and needs no second connection, which matters
    /// when hundreds of hosts compete for one lease. Once a second connection is open, sharing saves nothing,
    /// and a locked row would delay reads.
    fn may_share_renewal_slot(&self, write_count: usize) -> bool {
        !self.has_renewals.load(Ordering::Relaxed)
            && self.renewal_slot.pending_requests() + write_count <= MAX_QUEUED_REQUESTS
            && !self.write_slots.first().is_some_and(Slot::is_open)
    }

    /// Chooses the slot for a request that may wait for a lock.
    fn choose_blocking_slot(&self) -> &Slot {
        if self.may_share_renewal_slot(1) { &self.renewal_slot } else { self.choose_write_slot() }
    }

    /// Returns the least busy write slot, or the renewal slot if there are no write slots. It may be closed.
    fn choose_write_slot(&self) -> &Slot {
        least_busy(self.write_slots.iter()).unwrap_or(&self.renewal_slot)
    }

    fn is_write_slot(&self, slot: &Slot) -> bool {
        !std::ptr::eq(slot, &self.renewal_slot)
    }

    /// Whether there are several write slots, and at most one of them is unblocked.
    fn is_short_of_unblocked_slots(&self) -> bool {
        self.write_slots.len() > 1
            && self.write_slots.iter().filter(|slot| !slot.may_be_blocked()).count() <= 1
    }

    /// Reserves a slot for a write whose row may be locked. Returns `None` if the write needs a write slot, and
    /// that is closed, or is the last unblocked one of several.
    pub(crate) fn try_reserve(&self) -> Option<Reservation<'_>> {
        let _guard = lock(&self.reservation_lock);
        let slot = self.choose_blocking_slot();
        if self.is_write_slot(slot) && (!slot.is_open() || self.is_short_of_unblocked_slots()) {
            return None;
        }
        Some(Reservation::new(slot))
    }

    /// Reserves a slot for a write whose row was just found locked.
    pub(crate) async fn reserve_for_locked(&self) -> Reservation<'_> {
        let reservation = self.choose_for_locked();
        // This write has to wait anyway, and would block whichever connection stood in for its own.
        timeout(LOCK_TIMEOUT, reservation.slot.connection(&self.server)).await.ok();
        reservation
    }

    /// Queues the write behind other blocked writes, rather than take the last unblocked slot.
    fn choose_for_locked(&self) -> Reservation<'_> {
        let _guard = lock(&self.reservation_lock);
        let blocked_slots = self.write_slots.iter().filter(|slot| slot.may_be_blocked());
        let least_busy_blocked = blocked_slots.min_by_key(|slot| slot.pending_requests());
        if self.is_short_of_unblocked_slots()
            && let Some(slot) = least_busy_blocked
        {
            return Reservation::new(slot);
        }

        // Other writes prefer the first write slot, so it is blocked only if there is no other.
        if let Some((_first, others)) = self.write_slots.split_first()
            && let Some(slot) = least_busy(others)
        {
            return Reservation::new(slot);
        }
        Reservation::new(self.choose_write_slot())
    }

    /// Runs a statement that may wait for a lock.
    pub(crate) async fn query_blocking(
        &self,
        statement: &Statement,
        values: Values<'_>,
    ) -> Result<Answer, DriverError> {
        self.query_reserved(Reservation::new(self.choose_blocking_slot()), statement, values).await
    }

    /// Runs a statement that may wait for a lock, on a reserved connection.
    pub(crate) async fn query_reserved(
        &self,
        reservation: Reservation<'_>,
        statement: &Statement,
        values: Values<'_>,
    ) -> Result<Answer, DriverError> {
        let permit = self.permit(reservation.slot).await?;
        // The permit may be for another slot, which the reservation has not marked.
        let _blocking = permit.slot.mark_blocking();
        self.query(permit.slot, statement, values).await
    }

    /// Chooses and opens the connection for a batch of `size` requests.
    async fn permit_for_batch<R: BatchRequest>(
        &self,
        size: usize,
    ) -> Result<ConnectionPermit<'_>, DriverError> {
        let statement = R::statement(&self.server.statements);
        // A lease with several holders is renewed by a batched write, which must not queue behind other
        // writes.
        let uses_renewal_slot = statement.effect == Effect::None
            || is_renewal()
            || (self.may_share_renewal_slot(size) && !self.renewal_slot.may_be_blocked());
        let slot = if uses_renewal_slot { &self.renewal_slot } else { self.choose_write_slot() };
        self.permit(slot).await
    }

    /// Returns a permit for `wanted`, or for an open slot that stands in while `wanted` logs in. It waits for
    /// the login only if there is no such slot.
    async fn permit<'a>(&'a self, wanted: &'a Slot) -> Result<ConnectionPermit<'a>, DriverError> {
        // A renewal does not wait here for a replacement connection, because `query_or_doubt` hedges it.
        if wanted.is_open() || wanted.doubted_for_renewal().is_some() {
            return Ok(ConnectionPermit::new(wanted));
        }

        if self.is_write_slot(wanted) {
            let login = wanted.connection(&self.server);
            let free_slots = self.write_slots.iter().filter(|slot| slot.is_open() && !slot.may_be_blocked());
            if let Some(slot) = least_busy(free_slots) {
                self.report_refusal(wanted);
                return Ok(ConnectionPermit::new(slot));
            }
            if self.renewal_slot.is_open() {
                self.report_refusal(wanted);
                return Ok(tokio::select! {
                    biased;
                    Ok(_) = login => ConnectionPermit::new(wanted),
                    guard = self.borrow_lock.lock() => {
                        ConnectionPermit { slot: &self.renewal_slot, _borrow_guard: Some(guard) }
                    }
                });
            }
        }

        // The statement has not been sent, so it has certainly changed nothing.
        self.connection(wanted).await.map_err(|error| error.with_unknown(false))?;
        Ok(ConnectionPermit::new(wanted))
    }

    /// Returns the connection of `slot`, or that of another slot if the server has refused to replace it.
    async fn connection(&self, slot: &Slot) -> ConnectResult {
        let login = slot.connection(&self.server);
        if let Some(connection) = self.stand_in_for(slot) {
            return Ok(connection);
        }
        login.await.or_else(|error| self.stand_in_for(slot).ok_or(error))
    }

    fn stand_in_for(&self, slot: &Slot) -> Option<Arc<Connection>> {
        if !slot.is_refused() {
            return None;
        }
        let connection = self.open_connection()?;
        self.report_refusal(slot);
        Some(connection)
    }

    /// Returns the least busy of the usable connections.
    pub(crate) fn open_connection(&self) -> Option<Arc<Connection>> {
        let open_slots = self.write_slots.iter().chain([&self.renewal_slot]).filter(|slot| slot.is_open());
        least_busy(open_slots)?.current()
    }

    /// Logs a failed login that no caller sees, once until the slot is open again.
    fn report_refusal(&self, slot: &Slot) {
        if let Some(error) = slot.take_unreported_failure() {
            let error = error.into_store_error(Verb::Connect, &self.server.config.address(), None);
            tracing::warn!(%error, "could not open another connection; requests share the open ones");
        }
    }

    /// Runs one statement, with the retries of [`Self::query_with_retries`]. A renewal on a doubted
    /// connection is also hedged.
    pub(crate) async fn query(
        &self,
        slot: &Slot,
        statement: &Statement,
        values: Values<'_>,
    ) -> Result<Answer, DriverError> {
        self.query_or_doubt(slot, statement, values, None).await
    }

    /// Runs one statement as [`Self::query`] does. Renewals pass `doubt_after`, the time after which the
    /// connection is doubted if it has not answered. The first renewal also ends the
    /// [sharing](Self::may_share_renewal_slot) of the renewal slot.
    pub(crate) async fn query_or_doubt(
        &self,
        slot: &Slot,
        statement: &Statement,
        values: Values<'_>,
        doubt_after: Option<Duration>,
    ) -> Result<Answer, DriverError> {
        let doubt_after = match doubt_after {
            // A renewal may also consist of ordinary reads and writes, which pass no limit. They get the
            // default one.
            None if is_renewal() => Some(self.server.limits.renewal_patience()),
            limit => limit,
        };
        if doubt_after.is_some() {
            self.has_renewals.store(true, Ordering::Relaxed);
        }

        // Boxed, or each caller that only joins a batch would carry this large future too.
        let with_retries = Box::pin(self.query_with_retries(slot, statement, values, doubt_after));
        let Some(doubted_connection) = slot.doubted_for_renewal() else {
            return with_retries.await;
        };
        // Hedge the renewal: a server that is only slow answers on the old connection long before a new one
        // has logged in.
        let on_new = async { Ok(with_retries.await?.rows) };
        let rows = Box::pin(either_ok(on_new, doubted_connection.query(statement, values))).await;
        let may_write = statement.effect != Effect::None;
        let rows = rows.map_err(|error: DriverError| error.with_unknown(may_write))?;
        // The copy that lost the race may have been committed too, so it is reported as an attempt that timed
        // out.
        let earlier_error =
            if may_write { Some(Fault::Timeout(self.server.limits.renewal_patience()).into()) } else { None };
        Ok(Answer { rows, earlier_error })
    }

    /// Runs a statement, and repeats it after transaction conflicts, and at most once after `slot` has lost
    /// its connection. An [`Effect::Once`] statement is not repeated if it may have been committed.
    async fn query_with_retries(
        &self,
        slot: &Slot,
        statement: &Statement,
        values: Values<'_>,
        doubt_after: Option<Duration>,
    ) -> Result<Answer, DriverError> {
        let mut earlier_error: Option<DriverError> = None;
        let mut has_reconnected = false;
        let mut conflicts = 0;
        let may_write = statement.effect != Effect::None;
        loop {
            let connection = match self.connection(slot).await {
                Ok(connection) => connection,
                // This attempt was not sent, so only an earlier one can have written anything.
                Err(error) => return Err(error.with_unknown(may_write && earlier_error.is_some())),
            };
            let is_stand_in = slot.is_refused();
            let fault = match connection.query_or_doubt(statement, values, doubt_after).await {
                Ok(rows) => return Ok(Answer { rows, earlier_error }),
                Err(fault) => fault,
            };

            if fault.is_conflict() && conflicts < MAX_CONFLICT_RETRIES {
                conflicts += 1;
                continue;
            }

            // A connection that the server closed while it was idle fails only at the next request, so one
            // retry is worthwhile. A timeout is not retried, because it has used up the caller's time.
            let is_timeout = matches!(fault, Fault::Timeout(_));
            let may_retry = fault.ends_connection() && !is_timeout && !has_reconnected;
            if is_timeout {
                self.on_timeout(slot);
            } else if fault.ends_connection() {
                // Only this connection is retired. The slot may already have a new one, which must stay.
                connection.retire();
            }

            let error = DriverError::from(fault);
            // A later failure does not undo what an earlier attempt may have committed.
            let may_have_written = may_write && (error.is_unknown() || earlier_error.is_some());
            let error = error.with_unknown(may_have_written);
            if !may_retry || (statement.effect == Effect::Once && may_have_written) {
                return Err(error);
            }
            // The other connections may have ended for the same reason, which the failed login tells best.
            has_reconnected = !is_stand_in;
            if may_have_written {
                earlier_error = Some(error);
            }
        }
    }

    /// Doubts the connection that timed out, and the others too: a firewall that has dropped one idle
    /// connection has probably dropped them all.
    fn on_timeout(&self, timed_out_slot: &Slot) {
        // Renewals detect a dead connection by themselves. So once there are renewals, a timeout on another
        // connection leaves the renewal connection in use: the server might refuse a replacement.
        if !self.has_renewals.load(Ordering::Relaxed) {
            self.renewal_slot.doubt();
        }
        for slot in &self.write_slots {
            slot.doubt();
        }
        timed_out_slot.doubt();
    }

    /// Sends a request in a batch. Returns [`BatchOutcome::NotExecuted`] at once if there are too few
    /// concurrent callers for one.
    pub(crate) async fn query_in_batch<R: BatchRequest>(
        self: &Arc<Self>,
        caller: &Caller<'_, R, BatchOutcome>,
        request: impl FnOnce() -> R,
    ) -> BatchOutcome {
        if !caller.has_company() {
            return BatchOutcome::NotExecuted;
        }
        let spawn = |batch| drop(self.server.runtime.spawn(inherit_renewal(self.clone().send_batch(batch))));
        caller.join(request(), spawn).await.unwrap_or_else(BatchOutcome::Failed)
    }

    /// Sends a request as a batch of its own.
    pub(crate) async fn query_as_own_batch<R: BatchRequest>(&self, request: R) -> BatchOutcome {
        let permit = self.permit_for_batch::<R>(1).await;
        self.query_batch(permit.as_ref().map(|permit| permit.slot), &[request])
            .await
            .pop()
            .unwrap_or(BatchOutcome::NotExecuted)
    }

    /// Sends a request as a batch of its own on the renewal connection. The statement must wait only briefly.
    pub(crate) async fn query_on_renewal_slot<R: BatchRequest>(&self, request: R) -> BatchOutcome {
        let _borrow_guard = self.borrow_lock.lock().await;
        self.query_batch(Ok(&self.renewal_slot), &[request]).await.pop().unwrap_or(BatchOutcome::NotExecuted)
    }

    /// Waits for callers to join `batch`, sends it, and delivers the outcomes.
    async fn send_batch<R: BatchRequest>(self: Arc<Self>, mut batch: Batch<R, BatchOutcome>) {
        let size = batch.gather().await;
        let permit = self.permit_for_batch::<R>(size).await;
        let slot = permit.as_ref().map(|permit| permit.slot);
        batch.send(async |requests: Vec<R>| self.query_batch(slot, &requests).await).await;
    }

    /// Runs `requests` as one statement, and returns their outcomes in order. If `slot` is the error of a
    /// failed login, all requests fail with it.
    async fn query_batch<R: BatchRequest>(
        &self,
        slot: Result<&Slot, &DriverError>,
        requests: &[R],
    ) -> Vec<BatchOutcome> {
        let slot = match slot {
            Ok(slot) => slot,
            Err(error) => return requests.iter().map(|_| BatchOutcome::Failed(error.clone())).collect(),
        };
        let statement = R::statement(&self.server.statements);
        let arrays = R::arrays(requests);
        let values: Vec<&(dyn ToSql + Sync)> = arrays.iter().map(|array| &**array as _).collect();
        let Answer { rows, earlier_error } = match self.query(slot, statement, &values).await {
            Ok(answer) => answer,
            Err(error) => return requests.iter().map(|_| outcome_of_error(&error, statement)).collect(),
        };

        let mut answers: Vec<_> = requests
            .iter()
            .map(|_| Answer { rows: Vec::new(), earlier_error: earlier_error.clone() })
            .collect();
        for row in rows {
            if let Ok(index) = request_index(&row)
                && let Some(answer) = answers.get_mut(index)
            {
                answer.rows.push(row);
            }
        }
        answers.into_iter().map(BatchOutcome::Answered).collect()
    }
}

/// Returns the slot with the fewest pending requests, preferring unblocked slots.
fn least_busy<'a>(slots: impl IntoIterator<Item = &'a Slot>) -> Option<&'a Slot> {
    slots.into_iter().min_by_key(|slot| (slot.may_be_blocked(), slot.pending_requests()))
}

/// Converts the error of a whole batch into the outcome of each of its requests.
///
/// After a rollback, the requests are resent individually, because a single row may have caused it, for
/// example through a trigger.
fn outcome_of_error(error: &DriverError, statement: &Statement) -> BatchOutcome {
    let may_have_written = error.is_unknown() && statement.effect != Effect::None;
    let is_server_failure = matches!(error.kind(), StoreErrorKind::Unreachable | StoreErrorKind::TimedOut(_));
    if may_have_written || is_server_failure {
        BatchOutcome::Failed(error.clone())
    } else {
        BatchOutcome::NotExecuted
    }
}
