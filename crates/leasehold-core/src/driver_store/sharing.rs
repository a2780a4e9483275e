//! Joins, renews and leaves a shared term. All sharers write the same entry, so conflicts are normal here.
//! The decisions themselves are in `lease::sharing`.
//!
//! A *shared term* is a lease that several *sharers* hold under one fencing token, like the readers of a
//! read-write lock. A *seat* is the record in the lease's entry that a sharer has joined.

use super::{Shared, cache::Snapshot, contention::Contention, overlap::Overlap};
use crate::{
    Acquire, AcquireRequest, Claim, Fence, LeaseName, Release, ReleaseOptions, Renew, Renewal,
    StoreErrorKind, SystemWallClock, Verb, WallClock,
    driver::{DriverError, Key, Liveness, Swap, Swapped, renewal_patience},
    lease::{ChangeTime, Decision, Lease},
    store::ShareMode,
    sync::lock,
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use std::{
    sync::{Arc, Mutex},
    time::{Duration, UNIX_EPOCH},
};
use tokio::time::Instant;

/// The maximum number of attempts per change. A change is retried when another sharer wrote first.
const MAX_ATTEMPTS: usize = 128;
/// The assumed number of sharers that are trying to join, and have no seat yet. See [`max_backoff`].
const UNSEEN_SHARERS: u32 = 8;

impl Shared {
    /// Returns the present time by the store's clock, with the wall clock as a fallback.
    pub(super) fn change_time(&self) -> ChangeTime {
        let store = self.driver.time();
        let wall_clock_ms =
            || SystemWallClock.time().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        ChangeTime { store, stamp: store.unwrap_or_else(wall_clock_ms) }
    }

    /// Joins the shared term of a lease, or begins one.
    pub(super) async fn share(
        &self,
        request: &AcquireRequest,
        mode: ShareMode,
    ) -> Result<Acquire, DriverError> {
        if !request.attempt.is_shared() {
            return Err(StoreErrorKind::Config("the attempt is not that of a sharer".into()).into());
        }
        let _lock = self.sharer_locks.lock(&request.name).await;
        let new_floor = self.prepare_request(request)?.floor;
        let decide = |snapshot: &Snapshot, _: Option<&Lease>| {
            snapshot.lease.share(snapshot.liveness, self.change_time(), request, mode, new_floor)
        };
        self.change_shared(&request.name, Verb::Acquire, decide).await
    }

    /// Renews sharers of one lease. Unlike a join or a release, this does not lock out the process's other
    /// sharers, because their writes extend the same term.
    pub(super) async fn renew_shared(&self, name: &LeaseName, renewals: &[&Renewal]) -> Vec<Renew> {
        let (overlap, mut confirmations) = self.overlaps.begin(name);
        let mut writes = FuturesUnordered::new();
        writes.push(self.write_renewals(name, renewals, &overlap));

        loop {
            tokio::select! {
                biased;
                write = confirmations.next() => {
                    // A concurrent renewal in this process has written. Its write may answer this one too.
                    if overlap.precedes(&write)
                        && let Some(answers) = write.lease.answer_covered(renewals)
                    {
                        return answers;
                    }
                    // The swaps in flight expect the former version, and will fail. Only the latest renewal
                    // writes again, because its write can answer all earlier ones.
                    if overlap.is_latest() {
                        writes.push(self.write_renewals(name, renewals, &overlap));
                    }
                }
                Some(answers) = writes.next() => match answers {
                    Ok(answers) => return answers,
                    Err(error) if writes.is_empty() => {
                        return vec![self.failure_outcome(error, Verb::Renew, name); renewals.len()];
                    }
                    // Another write is still in flight, and may succeed.
                    Err(_) => {}
                },
            }
        }
    }

    /// Renews by compare-and-swap. If that was slow, offers the write to the concurrent renewals.
    async fn write_renewals(
        &self,
        name: &LeaseName,
        renewals: &[&Renewal],
        overlap: &Overlap,
    ) -> Result<Vec<Renew>, DriverError> {
        let started_at = Instant::now();
        let last_write = Mutex::new(None);
        let decide = |snapshot: &Snapshot, first_conflict: Option<&Lease>| {
            let decision =
                snapshot.lease.renew_shared(snapshot.liveness, self.change_time(), renewals, first_conflict);
            *lock(&last_write) = match &decision {
                Decision::Write(next, _) => Some(overlap.begin_write(next.lease.clone())),
                _ => None,
            };
            decision
        };

        let answers = self.change_shared(name, Verb::Renew, decide).await?;
        // Offer the write only if it took long enough for the connection to be suspected dead
        // (`renewal_patience`). On a quick store, each sharer has the time to write for itself, which also
        // shows that its seat is alive.
        let was_slow = renewals.iter().any(|renewal| started_at.elapsed() > renewal_patience(renewal.ttl));
        if was_slow && let Some(write) = lock(&last_write).take() {
            overlap.confirm(write);
        }
        Ok(answers)
    }

    /// Releases a sharer's claim. The lease's token counter is raised to `floor` only if the term ends,
    /// because until then its value is the fencing token of the remaining sharers.
    pub(super) async fn leave_shared(
        &self,
        claim: &Claim,
        options: &ReleaseOptions,
        floor: Option<Fence>,
    ) -> Release {
        let _lock = self.sharer_locks.lock(&claim.name).await;
        let decide = |snapshot: &Snapshot, _: Option<&Lease>| {
            let mut decision = snapshot.lease.leave_shared(snapshot.liveness, claim, options);
            if let Decision::Write(next, _) = &mut decision
                && next.lease.holder().is_none()
            {
                next.lease.fence = next.lease.fence.max(floor);
            }
            decision
        };
        let answer = self.change_shared(&claim.name, Verb::Release, decide).await;
        answer.unwrap_or_else(|error| self.failure_outcome(error, Verb::Release, &claim.name))
    }

    /// Calls `decide` on the last known state, writes the result by compare-and-swap, and repeats after each
    /// conflict. The second argument of `decide` is the lease as returned by the first conflict, if any.
    ///
    /// Unlike the change of an exclusive holder, this expects conflicts, always rewrites the whole entry, and
    /// does not revoke a grant that was not replicated.
    async fn change_shared<A>(
        &self,
        name: &LeaseName,
        verb: Verb,
        decide: impl Fn(&Snapshot, Option<&Lease>) -> Decision<A> + Send + Sync,
    ) -> Result<A, DriverError> {
        let mut contention = Contention::new(self, name);
        let answer = self.swap_shared(name, verb, decide, &mut contention).await;
        contention.finish().await;
        answer
    }

    /// Runs the compare-and-swap loop of [`change_shared`](Self::change_shared).
    async fn swap_shared<A>(
        &self,
        name: &LeaseName,
        verb: Verb,
        decide: impl Fn(&Snapshot, Option<&Lease>) -> Decision<A> + Send + Sync,
        contention: &mut Contention<'_>,
    ) -> Result<A, DriverError> {
        let key = Key::lease(name);
        let started_at = Instant::now();
        let mut snapshot = self.cache.recall(name);
        // Whether `snapshot` was just read from the store. An answer without a write needs a fresh state.
        let mut is_fresh = false;
        let mut first_conflict: Option<Arc<Lease>> = None;

        for _ in 0..MAX_ATTEMPTS {
            if verb == Verb::Acquire && snapshot.lease.places() > 0 {
                snapshot = Box::pin(self.fetch_for_lock(name)).await?;
                is_fresh = true;
            }
            let floor_read = self.recover_counter(name, verb, &mut snapshot).await?;
            let (mut next, answer) = match decide(&snapshot, first_conflict.as_deref()) {
                Decision::Write(next, answer) => (next, answer),
                // No swap will validate the cached state, so read the lease, and decide again.
                _ if !is_fresh => {
                    snapshot = self.fetch_lease(name, &key).await?;
                    is_fresh = true;
                    continue;
                }
                Decision::Answer(answer) => return Ok(answer),
                Decision::Refuse(kind) => return Err(kind.into()),
                // This cannot happen: a sharer always writes the whole entry.
                Decision::Extend(..) => return Err(StoreErrorKind::Other.into()),
            };

            self.check_inherited_token(verb, &snapshot, &next).await?;
            self.prepare_write(&snapshot, &mut next).await;
            // Only a join must be replicated, like the grant of an exclusive lease.
            let swap = Swap { confirmed: verb == Verb::Acquire, ..snapshot.swap_to(&key, &next) };
            let sent_at = Instant::now();
            match self.swap(swap).await.inspect_err(|_| self.cache.forget(name))? {
                Swapped::Done(version) => {
                    let liveness = next.ttl.map_or(Liveness::Expired, Liveness::Live);
                    let fence = next.lease.fence;
                    self.cache.remember(name, Snapshot::new(Arc::new(next.lease), Some(version), liveness));
                    self.check_created_token(&snapshot, fence, floor_read).await?;
                    return Ok(answer);
                }
                // The write is unconfirmed, but other sharers may rely on the term, so do not revoke it. The
                // caller retries, or removes its seat.
                Swapped::Unconfirmed(_, kind) => {
                    self.cache.forget(name);
                    return Err(DriverError::unknown(kind));
                }
                Swapped::Conflict(entry) => {
                    snapshot = self.parse_lease(&key, entry.as_ref())?;
                    self.cache.remember(name, snapshot.clone());
                    is_fresh = true;
                    first_conflict.get_or_insert_with(|| snapshot.lease.clone());
                }
            }

            let longest_pause = max_backoff(verb, sent_at.elapsed(), &snapshot.lease);
            // A renewal has a deadline, and never backs off.
            if verb == Verb::Renew {
                continue;
            }
            // After every few conflicts, this sleeps, or asks the other writers to pause.
            let has_backed_off = contention.on_conflict(longest_pause).await;
            if has_backed_off {
                // The state is probably outdated by now, and a read costs less than a failed swap.
                snapshot = self.fetch_lease(name, &key).await?;
            }
        }
        Err(DriverError::refused(StoreErrorKind::Locked(started_at.elapsed())))
    }
}

/// Returns the longest pause after a conflict, which lets every other sharer complete one swap.
///
/// For example, with 2 seats, 8 [`UNSEEN_SHARERS`] and 5 ms per swap, a release pauses for up to 50 ms, and a
/// join for up to 100 ms.
fn max_backoff(verb: Verb, swap_latency: Duration, lease: &Lease) -> Duration {
    let round = swap_latency * (lease.seat_count() + UNSEEN_SHARERS);
    // A release pauses less than a join, because an exclusive waiter may be blocked by it.
    if verb == Verb::Release { round } else { round * 2 }
}
