//! The driver's compare-and-swap: builds the script call for each change, and interprets its answer.
//!
//! Permanent entries, such as leases, are Redis strings. Expiring entries are fields of one hash for each
//! group. An *ephemeral* entry is live only while its writer's session, a pub/sub subscription, exists. A
//! *confirmed* write waits for replicas if the address asks for that.

use super::{ReadResult, RedisDriver};
use crate::{
    client::Answer,
    config::Wait,
    diagnose::parse_info,
    entry::{self, ID_LEN, NONE, StoredEntry},
    error::{describe_error, failure},
    script::{EXTEND, FIELD, Request, SWAP},
    trust::{Checker, Guard, Need, Run},
    ttls,
};
use leasehold_core::{
    AttemptId, BootClock, Clock, Moment, StoreErrorKind,
    driver::{
        Attachment, Collection, Condition, DriverError, Key, Swap, Swapped, Version, Write, renewal_patience,
    },
};
use redis::{FromRedisValue, RedisError, Value};
use std::{io::Write as _, str::from_utf8, time::Duration};

// The conditions that the script for fields accepts in place of a version.
const ANY_VERSION: &str = "*";
const MUST_BE_ABSENT: &str = "-";

// The arguments that it accepts in place of a value.
const DELETE_ENTRY: &str = "";
const KEEP_VALUE: &str = "+";

/// A script's reply for an entry that it has changed. If it has changed all entries, it omits the replies.
const APPLIED: i64 = 1;

/// How often a swap is sent. The second time is for a server that was new to the driver, and the third for a
/// failover in between.
const MAX_SENDS: usize = 3;

impl RedisDriver {
    /// Writes or deletes one permanent entry. Extensions go through [`Self::extend`].
    ///
    /// Opens the session first if the entry is ephemeral. A write that waits for replicas is published only
    /// after they have confirmed it.
    ///
    /// The futures for sessions and replicas are boxed, to keep this future small: every acquire and release
    /// creates one.
    pub(super) async fn swap(&self, swap: &Swap) -> Result<Swapped, DriverError> {
        let session = if swap.ephemeral { Box::pin(self.session.open()).await? } else { NONE };
        let version = version_for(swap);
        let wait = if swap.confirmed { self.client.config().wait } else { None };
        let need = self.need_of(swap);
        let mut is_repeated = false;

        for _ in 0..MAX_SENDS {
            let guard = need.map(|need| self.guard(need)).transpose();
            let guard = guard.map_err(|kind| DriverError::refused(kind).with_unknown(is_repeated))?;
            let driver_guard = guard.as_ref().filter(|guard| guard.checker == Checker::Driver);
            // A write to a ledger cannot be undone, so the server is checked before it.
            if let (Some(guard), Some(Need::Ledger)) = (driver_guard, need) {
                let result = Box::pin(self.check_run(swap, Need::Ledger, guard)).await;
                if let Some(conflict) = conflict_unless_repeated(result, is_repeated)? {
                    return Ok(conflict);
                }
            }
            let guard_text = guard.as_ref().map_or("", Guard::argument);
            let mut request = self.string_request(swap, &version, [session, guard_text], wait.is_some());
            if swap.key.collection == Collection::Lease && !swap.confirmed && swap.ttl.is_some() {
                // This write may renew a lease with several holders. `swap.ttl` is the longest ttl among them,
                // so the limit is derived from this process's own ttls instead.
                request.doubt_after = Some(self.client.config().limits.renewal_patience());
            }

            let sent_at = BootClock.now();
            let (answer, replication_failure) = match self.execute(request, wait).await {
                Ok(outcome) => outcome,
                Err(error) if is_repeated => return Err(error.with_unknown(true)),
                Err(error) => return Err(error),
            };
            is_repeated |= answer.is_repeated;

            // The script answers `unseen` if the server does not see this process's session.
            if matches!(&answer.value, Value::BulkString(word) if word == b"unseen") {
                self.session.on_reported_missing(sent_at);
                return Err(DriverError::refused(StoreErrorKind::SessionMissing).with_unknown(is_repeated));
            }

            let (server_time, mut replies) = self.split_time(answer.value, sent_at)?;
            // The script returns the word `run` and the server's `INFO` if the guard has not allowed the write.
            if let (Some(need), [_, info]) = (need, &replies[..]) {
                let result = Box::pin(self.on_distrust_of_script(swap, need, info, sent_at)).await;
                match conflict_unless_repeated(result, is_repeated)? {
                    Some(conflict) => return Ok(conflict),
                    None => continue,
                }
            }
            // The script returns the current entry only if the condition has failed.
            if let Some(reply) = replies.pop() {
                let entry = self.parse_entry(&swap.key, reply, server_time);
                return match resolve_conflict(entry, version, is_repeated, answer.relies_on_wait)? {
                    Swapped::Done(version) => {
                        Ok(match self.refusal_after_write(swap, need, driver_guard).await {
                            Some(kind) => Swapped::Unconfirmed(version, kind),
                            None => Swapped::Done(version),
                        })
                    }
                    other => Ok(other),
                };
            }

            if let Some(guard) = &guard {
                self.trust.on_accepted(guard, server_time.time);
            }
            if let Some(kind) =
                self.refusal_after_write(swap, need, driver_guard).await.or(replication_failure)
            {
                return Ok(Swapped::Unconfirmed(version, kind));
            }
            if matches!(need, Some(Need::Grant(_))) {
                self.client.long_ttls().on_granted(&swap.key);
            }
            if wait.is_some() && swap.key.collection.is_watched() {
                Box::pin(self.publish(swap, &version, session, server_time.time)).await;
            }
            return Ok(Swapped::Done(version));
        }
        let error = DriverError::refused(StoreErrorKind::Unreachable).with_unknown(is_repeated);
        Err(error.because("each request has reached another server"))
    }

    /// Returns what a swap needs of its server. Renewals and releases need nothing, so holders go on.
    fn need_of(&self, swap: &Swap) -> Option<Need> {
        if !swap.confirmed || swap.write == Write::Delete {
            return None;
        }
        match swap.key.collection {
            Collection::Lease => {
                let ttl = self.client.long_ttls().on_request(&swap.key, swap.ttl.unwrap_or_default());
                Some(Need::Grant(ttl.max(last_ttl(swap))))
            }
            Collection::Schedule => Some(Need::Ledger),
            _ => Some(Need::Mark),
        }
    }

    fn guard(&self, need: Need) -> Result<Guard, StoreErrorKind> {
        let is_known = self.client.is_sharded() || self.client.is_one_server();
        self.trust.guard(need, is_known.then(|| self.client.is_one_server()))
    }

    /// Handles the `INFO` with which a script has refused a guard. It is empty if scripts cannot read it.
    async fn on_distrust_of_script(
        &self,
        swap: &Swap,
        need: Need,
        info: &Value,
        sent_at: Moment,
    ) -> Result<Option<Swapped>, DriverError> {
        let info = parse_info(&String::from_redis_value_ref(info).unwrap_or_default());
        let Some(run) = Run::read(&info, sent_at) else {
            self.trust.leave_checks_to(Checker::Driver);
            return Ok(None);
        };
        self.on_distrusted_run(swap, need, run).await
    }

    /// Checks the server in the place of a script.
    async fn check_run(
        &self,
        swap: &Swap,
        need: Need,
        guard: &Guard,
    ) -> Result<Option<Swapped>, DriverError> {
        match self.distrusted_run(guard, &swap.key).await? {
            Some(run) => self.on_distrusted_run(swap, need, run).await,
            None => Ok(None),
        }
    }

    /// Returns why a grant or a mark that no script has checked must not count, if that is so. The check comes
    /// after the write, because one before it would miss a restart in between.
    async fn refusal_after_write(
        &self,
        swap: &Swap,
        need: Option<Need>,
        driver_guard: Option<&Guard>,
    ) -> Option<StoreErrorKind> {
        let (Some(need @ (Need::Grant(_) | Need::Mark)), Some(guard)) = (need, driver_guard) else {
            return None;
        };
        let error = Box::pin(self.check_run(swap, need, guard)).await.err()?;
        Some(error.kind().clone())
    }

    /// Learns a run that a guard does not accept. Returns the result of the swap, or `None` if it may go on.
    async fn on_distrusted_run(
        &self,
        swap: &Swap,
        need: Need,
        run: Run,
    ) -> Result<Option<Swapped>, DriverError> {
        let id = run.id.clone();
        self.learn_run(run, &swap.key).await;
        if let Some(kind) = self.trust.refusal(&id, need) {
            return Err(kind.into());
        }
        // The ledger may have been changed without knowledge of the restart, so its writer must decide again.
        if matches!(need, Need::Ledger) && self.trust.time_since_loss().is_some() {
            let stored = self.get_strings(std::slice::from_ref(&swap.key)).await.pop().transpose()?;
            return Ok(Some(Swapped::Conflict(stored.flatten().map(|stored| stored.entry))));
        }
        Ok(None)
    }

    /// Sends a change, and waits for replicas if `wait` is set. The second value is an error if too few
    /// replicas have confirmed it.
    async fn execute(
        &self,
        request: Request,
        wait: Option<Wait>,
    ) -> Result<(Answer, Option<StoreErrorKind>), DriverError> {
        let Some(wait) = wait else { return Ok((self.client.execute(request).await?, None)) };
        let answer = Box::pin(self.client.execute_then_wait(&request, wait)).await?;
        Ok((
            Answer { value: answer.value, is_repeated: answer.is_repeated, relies_on_wait: true },
            replication_error(answer.replicas, wait),
        ))
    }

    /// Builds the script call that changes a permanent entry. With `defers_publish`, the script does not
    /// announce the change.
    ///
    /// `scripts/swap.lua` defines the keys, the arguments and the numbers of the options. A batch merges the
    /// calls that are alike.
    fn string_request(
        &self,
        swap: &Swap,
        version: &str,
        session_and_guard: [&str; 2],
        defers_publish: bool,
    ) -> Request {
        let names = self.client.names();
        let is_lease = swap.key.collection == Collection::Lease;
        let creates_or_deletes = swap.condition == Condition::Absent || swap.write == Write::Delete;
        // With hash slots there is no index, because it would be in another slot than the entry.
        let index = if creates_or_deletes && !self.client.has_slots() {
            names.index(swap.key.collection)
        } else {
            None
        };

        // The key of layout 1 is checked when a lease is granted (a confirmed write), created or deleted. A
        // release skips the check, because it must succeed whatever an old program has written.
        let checks_old_key = is_lease && (swap.confirmed || creates_or_deletes);
        let old_key = if checks_old_key { names.layout_1_key(&swap.key) } else { None };
        let declared_old_key = self.declared_old_key(old_key.as_ref());
        let attachment_key = (swap.attachment != Attachment::Keep).then(|| names.attachment(&swap.key));

        let mut request = SWAP.call(&[
            Some(&names.key(&swap.key)),
            declared_old_key,
            attachment_key.as_ref(),
            index.map(|index| &index.set),
            index.map(|index| &index.hash),
        ]);
        request.shared_key_count = if index.is_some() { 2 } else { 0 };
        request.deletes = swap.write == Write::Delete;

        let condition = match swap.condition {
            Condition::Always => 0,
            Condition::Absent => 1,
            Condition::Unchanged { live: false, .. } => 2,
            Condition::Unchanged { live: true, .. } => 3,
        };
        let attachment = match swap.attachment {
            Attachment::Keep => 0,
            Attachment::Put(_) => 1,
            Attachment::Delete => 2,
        };
        // The change is refused if the key of layout 1 has data. A tombstone there also locks earlier
        // versions out of the lease.
        let layout_1 = match (&old_key, self.is_migrated) {
            (None, _) => 0,
            (Some(_), false) => 1,
            (Some(_), true) => 2,
        };
        let publishes = !defers_publish && swap.key.collection.is_watched();
        let flags = [declared_old_key.is_some(), is_lease, publishes].map(u8::from);
        let swap_count = 1;
        let options = [swap_count, condition, attachment, layout_1];
        request.joined_arg(&[&options, &flags, names.channel_suffix().as_bytes()]);
        request.arg(swap.ttl.map_or(0, ceil_millis));
        match &swap.write {
            Write::Put(value) => {
                request.joined_arg(&session_and_guard.map(str::as_bytes)).arg(version).arg(&**value)
            }
            // An extension never gets here, because it has a script of its own.
            Write::Delete | Write::Extend => request.arg("").arg("").arg(""),
        };

        if let Condition::Unchanged { version, .. } = &swap.condition {
            request.arg(&**version);
        }
        if index.is_some() {
            request.arg(&*swap.key.group);
        }
        if let Attachment::Put(bytes) = &swap.attachment {
            request.joined_arg(&[bytes]);
        }
        if declared_old_key.is_none() {
            request.arg(&old_key);
        }
        request
    }

    /// Builds the script call that changes fields of the hash that contains `key`, and gives them `versions`.
    fn field_request(&self, key: &Key, swaps: &[Swap], versions: &[Version]) -> Request {
        let name = self.client.names().key(key);
        let channel = if key.collection.is_watched() {
            self.client.names().channel(key).unwrap_or_else(|| name.clone())
        } else {
            String::new()
        };

        let mut request = FIELD.call(&[&name]);
        request.deletes = swaps.iter().any(|swap| swap.write == Write::Delete);
        for (swap, version) in swaps.iter().zip(versions) {
            request.arg(&*swap.key.item);
            match &swap.condition {
                Condition::Always => request.arg(ANY_VERSION),
                Condition::Absent => request.arg(MUST_BE_ABSENT),
                Condition::Unchanged { version, .. } => request.arg(&**version),
            };
            request.arg(&**version).arg(swap.ttl.map_or(0, ceil_millis));
            match &swap.write {
                Write::Put(value) => request.arg([NONE, "\n", value].concat()),
                Write::Delete => request.arg(DELETE_ENTRY),
                Write::Extend => request.arg(KEEP_VALUE),
            };
            request.arg(&channel);
        }
        request
    }

    /// Applies swaps to the expiring entries of one group, in a single script call.
    pub(super) async fn swap_fields(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        let Some(first) = swaps.first() else { return Vec::new() };
        let versions: Vec<Version> = swaps.iter().map(|_| new_version()).collect();
        let request = self.field_request(&first.key, swaps, &versions);
        let sent_at = BootClock.now();
        let wait = if first.confirmed { self.client.config().wait } else { None };
        let (Answer { value, is_repeated, relies_on_wait }, replication_failure) =
            match self.execute(request, wait).await {
                Ok(answer) => answer,
                Err(error) => return vec![Err(error); swaps.len()],
            };

        let success = |version| match &replication_failure {
            None => Ok(Swapped::Done(version)),
            Some(kind) => Ok(Swapped::Unconfirmed(version, kind.clone())),
        };
        let (server_time, replies) = match self.split_time(value, sent_at) {
            Ok(parts) => parts,
            Err(error) => return vec![Err(error); swaps.len()],
        };
        if replies.is_empty() {
            return versions.into_iter().map(success).collect();
        }
        let results = swaps.iter().zip(versions).zip(replies).map(|((swap, version), reply)| match reply {
            Value::Int(APPLIED) => success(version),
            reply => resolve_conflict(
                self.parse_entry(&swap.key, reply, server_time),
                version,
                is_repeated,
                relies_on_wait,
            ),
        });
        results.collect()
    }

    /// Extends permanent entries that have the same ttl.
    pub(super) async fn extend(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        let expected_version = |swap: &Swap| match &swap.condition {
            Condition::Unchanged { version, live: true } => version.clone(),
            // `NONE` matches no version, so an entry that may have expired is not extended.
            _ => NONE.into(),
        };

        let names: Vec<_> = swaps.iter().map(|swap| self.client.names().key(&swap.key)).collect();
        let mut request = EXTEND.call(&names);
        request.doubt_after = swaps.first().and_then(|swap| swap.ttl).map(renewal_patience);
        request.arg(swaps.first().and_then(|swap| swap.ttl).map_or(0, ceil_millis));
        for swap in swaps {
            request.arg(&*expected_version(swap));
        }
        let sent_at = BootClock.now();
        let answer = self.client.execute(request).await;
        let is_repeated = answer.as_ref().is_ok_and(|answer| answer.is_repeated);
        let (server_time, replies) = match answer.and_then(|answer| self.split_time(answer.value, sent_at)) {
            Ok(parts) => parts,
            Err(error) => return vec![Err(error); swaps.len()],
        };
        if replies.is_empty() {
            return swaps.iter().map(|swap| Ok(Swapped::Done(expected_version(swap)))).collect();
        }

        let results = swaps.iter().zip(replies).map(|(swap, reply)| match reply {
            Value::Int(APPLIED) => Ok(Swapped::Done(expected_version(swap))),
            // An extension keeps the version, so a repeated request cannot conflict with its own first try.
            reply => {
                let current = self
                    .parse_entry(&swap.key, reply, server_time)
                    .map_err(|error| error.with_unknown(is_repeated))?;
                Ok(Swapped::Conflict(current.map(|stored| stored.entry)))
            }
        });
        results.collect()
    }

    /// Publishes a write that replicas have confirmed. `server_time_ms` is when the script made it. A failure
    /// is ignored, because processes that miss the message find the change when they poll.
    async fn publish(&self, swap: &Swap, version: &str, session: &str, server_time_ms: u64) {
        let Write::Put(value) = &swap.write else { return };
        // This is the expiry as the script computes it, with one extra millisecond.
        let expires_at_ms = swap.ttl.map_or(0, |ttl| server_time_ms + ceil_millis(ttl) + 1);
        let names = self.client.names();
        let channel = names.channel(&swap.key).unwrap_or_else(|| names.key(&swap.key));
        let text = entry::encode(version, expires_at_ms, session, value);
        self.client.execute(redis::cmd("PUBLISH").arg(channel).arg(text)).await.ok();
    }
}

/// Returns a new version. It is random, because a counter could repeat a value on a server that lost its
/// latest writes.
pub(super) fn new_version() -> Version {
    let random = u128::from_be_bytes(*AttemptId::random().as_bytes());
    // The digits fill the buffer exactly, and are ASCII, so neither step can fail.
    let mut digits = [0; ID_LEN];
    let _ = write!(&mut digits[..], "{:016x}", random >> 64);
    from_utf8(&digits).unwrap_or_default().into()
}

/// Returns the version that a swap of a permanent entry writes. That of a lease has the ttl of its last term.
fn version_for(swap: &Swap) -> Version {
    if swap.key.collection != Collection::Lease {
        return new_version();
    }
    let ttl = swap.ttl.unwrap_or_default();
    ttls::stamp(&new_version(), if swap.confirmed { ttl } else { ttl.max(last_ttl(swap)) })
}

/// Returns the ttl in the version that a swap replaces, or zero.
fn last_ttl(swap: &Swap) -> Duration {
    match &swap.condition {
        Condition::Unchanged { version, .. } => ttls::stamped(version),
        Condition::Always | Condition::Absent => Duration::ZERO,
    }
}

/// Adapts the result of a check of the server to a swap whose first try may have been written, which a conflict
/// would deny.
fn conflict_unless_repeated(
    result: Result<Option<Swapped>, DriverError>,
    is_repeated: bool,
) -> Result<Option<Swapped>, DriverError> {
    match result.map_err(|error| error.with_unknown(is_repeated))? {
        Some(_) if is_repeated => Err(DriverError::unknown(StoreErrorKind::Unreachable)),
        conflict => Ok(conflict),
    }
}

/// Interprets a failed condition. Either another process has changed the entry, or this request was sent
/// twice and its first try succeeded.
fn resolve_conflict(
    entry: ReadResult,
    version: Version,
    is_repeated: bool,
    relies_on_wait: bool,
) -> Result<Swapped, DriverError> {
    let entry = entry.map_err(|error| error.with_unknown(is_repeated))?;
    let is_from_this_request =
        |stored: &StoredEntry| stored.entry.version == version || *stored.origin == *version;
    match entry {
        entry if !is_repeated => Ok(Swapped::Conflict(entry.map(|stored| stored.entry))),
        Some(stored) if is_from_this_request(&stored) && !relies_on_wait => Ok(Swapped::Done(version)),
        // The first try succeeded, but `WAIT` covers only the writes of its own connection, so replicas may
        // lack the change. The outcome is reported as unknown, and the caller must write again.
        Some(stored) if is_from_this_request(&stored) => {
            let cause = "the connection ended before replicas had confirmed the write";
            Err(DriverError::unknown(StoreErrorKind::Unreachable).because(cause))
        }
        // The change was made and then overwritten, or it was not made.
        _ => Err(DriverError::unknown(StoreErrorKind::Unreachable)),
    }
}

/// Returns an error unless enough replicas have confirmed a write.
fn replication_error(replicas: Result<u32, RedisError>, wait: Wait) -> Option<StoreErrorKind> {
    let Wait { replicas: required_count, timeout } = wait;
    match replicas {
        Ok(count) if count >= required_count => None,
        Ok(count) => {
            let problem =
                format!("only {count} of {required_count} replicas confirmed the write within {timeout:?}");
            Some(StoreErrorKind::NotWriting(problem.into()))
        }
        // The number of replicas is unknown, for example because the user may not use `WAIT`.
        Err(error) => Some(match failure(&error).kind() {
            // Only a kind reaches the caller, and this one would say nothing of the cause.
            StoreErrorKind::Other => {
                let cause = describe_error(&error);
                StoreErrorKind::NotWriting(
                    format!("wait= in the address needs WAIT, which fails: {cause}").into(),
                )
            }
            kind => kind.clone(),
        }),
    }
}

/// Converts a ttl to whole milliseconds, rounding up.
fn ceil_millis(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
