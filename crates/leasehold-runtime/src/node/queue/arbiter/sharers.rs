//! The arbiter's rules for *sharers*, the callers that want shared access. Only a plain lease can be shared.
//!
//! Overlapping sharers of a node use one entry in the store, a *seat*. The first *joins* the shared term by a
//! request, and later ones *attach* to its seat without one. The *roster* is the store's list of waiters, a
//! *writer* is an exclusive waiter, and its *window* is the time that it has to take a free lease.
//!
//! A sharer counts only the writers ahead of it. If there is none, it attaches to a seat of this node, or
//! else joins the term. If there is one, it gets only a vacant lease, after that writer's window. The
//! exception is [`Access::SharedAtOnce`]: it never attaches, and ignores writers if it can join a term or if
//! the lease is reserved for its replica.
//!
//! A sharer is *impatient* if its time limit has expired or is zero. The same rules apply to it, but it is
//! dismissed once fresh reads of the roster and the lease show that a term blocks it, or if the lease cannot
//! be read. It sends no final request to the store, because that could take the lease from a waiting writer.
//! Thousands of such requests would also conflict so often that none would complete.
//!
//! Sharers that keep coming would keep a term with a dead seat alive for ever. So a writer that gives up
//! leaves a *barrier* in the roster, if no seat has written within its ttl, and the term's ttl is at most a
//! minute. So does a sharer whose token a resource has rejected. While the barrier lasts, which is five ttls,
//! joins are refused unless the term's token has changed or somebody has renewed it. The term therefore
//! expires, and a later try finds the lease free.

use super::{Action, Arbiter, ServeOutcome, Waiter};
use crate::node::queue::{
    choice::{Access, Demand, ONLY_PLACE},
    key::Key,
    place::Source,
    reads::Freshness,
    seats::{Join, SeatId},
};
use leasehold_core::{
    AttemptId, Moment, Obstacle, ReplicaId, StoreError, Timing,
    store::{ShareMode, SharedRecord},
};
use std::{collections::HashSet, time::Duration};

/// How often a sharer that is kept out of a shared term checks whether it may join.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// What keeps a sharer out of a shared term.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Blocker {
    #[error("replica {0} is ahead in the queue, and waits for the sharers to leave")]
    Writer(ReplicaId),
    #[error("that term admits nobody until it expires, because all its sharers seem to have crashed")]
    Barrier,
    #[error("that term cannot be joined, because a higher fence is known")]
    Outranked,
    #[error("that term cannot be joined, because the list of waiters could not be read")]
    UnreadRoster,
}

/// Event handlers and queries.
impl Arbiter {
    /// Returns the id of the roster entry for a caller that is about to enter the queue.
    pub(in crate::node::queue) fn assign_entry(
        &mut self,
        now: Moment,
        new_id: AttemptId,
        demand: &Demand,
    ) -> AttemptId {
        self.shared_entries.assign(now, new_id, demand, self.reads.latency)
    }

    /// Marks a sharer as impatient, because its wait is over.
    pub(in crate::node::queue) fn on_impatient(&mut self, key: Key) {
        let Some(waiter) = self.waiters.get_mut(&key) else { return };
        // Count this as an arrival, to distinguish the reads that begin afterwards.
        self.arrivals += 1;
        waiter.impatient_from = Some(self.arrivals);
        self.impatient.insert(self.arrivals, key);
    }

    /// Removes a sharer whose join was granted, and records its seat.
    pub(in crate::node::queue) fn on_joined(&mut self, now: Moment, key: Key, join: Join) {
        self.on_granted(now, key, ONLY_PLACE, join.granted.claim.fence, join.granted.remaining);
        self.new_seat = Some(join.timing);
        self.seats.add(now, key, join);
    }

    /// Handles the end of a sharer's hold.
    pub(in crate::node::queue) fn on_sharer_left(&mut self, now: Moment, key: Key) {
        if let Some(fence) = self.seats.forget(key) {
            self.places[ONLY_PLACE].on_sharer_left(now, fence);
        }
    }

    /// Handles the answer to [`Action::CheckLease`].
    pub(in crate::node::queue) fn on_checked(&mut self, now: Moment, read: Result<SharedRecord, StoreError>) {
        self.checks.on_answer(now, read.is_ok());
        self.seats.on_checked(now, read.as_ref());
        if read.is_ok() {
            self.answered_at = Some(now);
        }
        match read {
            // An empty queue watches nothing, so the record would go stale.
            _ if self.waiters.is_empty() => {}
            Ok(shared_record) => self.on_record(now, ONLY_PLACE, &shared_record.record, Source::Read),
            Err(error) => self.obstacle = Some(Obstacle::Store(error)),
        }
    }

    /// Returns the next waiter if it is a sharer that knows a higher fencing token, and so needs the current
    /// term to end. New sharers would prevent that, so it gets an exclusive roster entry too.
    pub(in crate::node::queue) fn outranked_sharer(&self) -> Option<Key> {
        if !self.is_outranked() {
            return None;
        }
        let key = self.next_waiter()?;
        let waiter = &self.waiters[&key];
        (waiter.access == Access::Shared && waiter.impatient_from.is_none()).then_some(key)
    }

    /// Returns why this sharer, which may have left, does not join the present term.
    pub(in crate::node::queue) fn blocker(&self, key: Key) -> Option<Blocker> {
        if let Some(writer) = self.roster.first_exclusive(key.priority()) {
            Some(Blocker::Writer(writer.clone()))
        } else if self.has_local_writer_before(key) {
            Some(Blocker::Writer(self.config.replica.clone()))
        } else if self.is_outranked() {
            Some(Blocker::Outranked)
        } else if self.places[ONLY_PLACE].join_refused_at().is_some() {
            Some(Blocker::Barrier)
        } else if self.reads.has_last_failed {
            Some(Blocker::UnreadRoster)
        } else {
            None
        }
    }

    /// Returns whether the shared term has refused a join, and this node knows a higher fencing token than
    /// the term's.
    fn is_outranked(&self) -> bool {
        self.places[ONLY_PLACE].join_refused_at().is_some() && self.floor > self.places[ONLY_PLACE].term()
    }

    fn has_local_writer_before(&self, key: Key) -> bool {
        self.waiters.range(..key).any(|(_, waiter)| !waiter.access.is_shared())
    }
}

/// Decisions.
impl Arbiter {
    /// Attaches the sharer to a seat, lets it send a request, or arranges for it to wait.
    pub(super) fn serve_sharer(&mut self, now: Moment, key: Key) -> ServeOutcome {
        let waiter = self.waiters[&key];
        let is_joinable = self.is_joinable_or_wake(now);
        let is_reserved =
            self.places[ONLY_PLACE].is_reserved_here && self.places[ONLY_PLACE].available_since().is_some();
        if (is_joinable || is_reserved) && waiter.access == Access::SharedAtOnce {
            return self.offer_shared(now, key, ShareMode::JoinOrBegin);
        }

        // Sharers that joined ahead of a writer, or without knowing of it, could keep it out for ever.
        let no_writer_ahead = !self.reads.has_last_failed
            && !self.has_local_writer_before(key)
            && !self.roster.has_exclusive_ahead(key.priority(), self.listed_before(key));
        if no_writer_ahead && waiter.access == Access::Shared {
            if let Some((seat, freshness)) = self.seats.find_open(now, waiter.timing, self.floor) {
                return self.attach(now, key, seat, freshness);
            }
            if self.places[ONLY_PLACE].is_offered() {
                return self.await_join(now, key);
            }
        }

        let ahead = self.roster.writers_ahead(key.priority(), self.listed_before(key));
        let has_open_term = is_joinable && no_writer_ahead;
        if has_open_term || self.poll_missed_place(now, ahead, waiter.max_yield_time).is_some() {
            let mode =
                if no_writer_ahead { self.mode_without_writer_ahead(now, key) } else { ShareMode::BeginOnly };
            // A request that may only begin a term is bound to fail while one is open.
            let is_futile = has_open_term && mode == ShareMode::BeginOnly;
            let may_ask = self.prepare_request(now, key);
            return if may_ask && !is_futile {
                self.offer_shared(now, key, mode)
            } else {
                ServeOutcome::Delayed
            };
        }

        self.wait(now, key, ahead);
        if is_joinable {
            self.poll_roster(now, key, ahead.waiters);
        }
        ServeOutcome::Blocked
    }

    /// Returns the request mode for a sharer that had no writer ahead in the last read of the roster.
    fn mode_without_writer_ahead(&self, now: Moment, key: Key) -> ShareMode {
        if !self.freshness(now, key).is_usable() {
            // A writer may have arrived since that read, so the request must not join an existing term.
            ShareMode::BeginOnly
        } else if self.waiters[&key].access == Access::SharedAtOnce {
            ShareMode::JoinOrBegin
        } else {
            self.hints.join_mode()
        }
    }

    /// Returns whether the lease has a shared term that this node may try to join now.
    ///
    /// After a refused join, this schedules a wake-up for the retry. Polling is necessary because no watch
    /// reports the removal of a *barrier*, the roster entry that keeps new sharers out of a term.
    fn is_joinable_or_wake(&mut self, now: Moment) -> bool {
        let place = &self.places[ONLY_PLACE];
        if !place.is_shared() || place.is_offered() || self.is_outranked() {
            return false;
        }
        let retry_at = place.join_refused_at().map(|at| at.after(POLL_INTERVAL.max(self.config.stride)));
        retry_at.is_none_or(|retry_at| self.is_due_or_wake(now, retry_at))
    }

    /// Lets the sharer send a request in this `mode`.
    fn offer_shared(&mut self, now: Moment, key: Key, mode: ShareMode) -> ServeOutcome {
        self.record_offer(now, key, ONLY_PLACE);
        if let Some(waiter) = self.waiters.get_mut(&key) {
            waiter.may_join = mode != ShareMode::BeginOnly;
        }
        self.actions.push(Action::OfferShared(key, mode));
        ServeOutcome::Served
    }

    /// Returns the first sharer that can inherit the request of `leaver` without overtaking a writer.
    pub(super) fn heir_of_join(&self, leaver: &Waiter) -> Option<Key> {
        let mut sharers = self.waiters.iter().take_while(|(_, waiter)| waiter.access == Access::Shared);
        let (&key, _) = sharers.find(|(_, waiter)| !waiter.has_offer && waiter.timing == leaver.timing)?;
        let local_before = self.listed_before(key);
        let may_inherit = if leaver.may_join {
            self.is_clear_of_writers(key, local_before)
        } else {
            self.roster.writers_ahead(key.priority(), local_before).waiters == 0
        };
        may_inherit.then_some(key)
    }

    /// Delays a sharer that can probably attach to the seat being requested. If the roster is too old for the
    /// last waiter, reads it now, because the seat may close before a read that begins after the grant.
    fn await_join(&mut self, now: Moment, key: Key) -> ServeOutcome {
        let last = self.waiters.values().next_back();
        if last.is_some_and(|last| !Freshness::of(last.since, self.reads.last_at()).is_usable()) {
            self.read_roster(now);
        }
        self.delay(now, key)
    }

    /// Attaches a sharer to a seat once the reads are recent enough. The roster only has to show who was
    /// waiting when the sharer arrived, so all sharers that waited for a slow join get its seat.
    fn attach(&mut self, now: Moment, key: Key, seat: SeatId, lease_freshness: Freshness) -> ServeOutcome {
        let roster_freshness = Freshness::of(self.waiters[&key].since, self.reads.last_at());
        if roster_freshness != Freshness::Fresh {
            self.read_roster(now);
        }
        if lease_freshness != Freshness::Fresh {
            self.check_lease(now);
        }
        if !roster_freshness.is_usable() || !lease_freshness.is_usable() {
            return self.delay(now, key);
        }
        self.seats.attach(seat, key);
        self.leave(now, key);
        self.actions.push(Action::Attached(key));
        ServeOutcome::Served
    }

    /// Attaches all eligible sharers to a new seat, even behind a sharer with another timing. If two timings
    /// alternate, each join would otherwise serve only one sharer.
    pub(super) fn fill_seat(&mut self, now: Moment, timing: Timing) {
        let Some((seat, lease_freshness)) = self.seats.find_open(now, timing, self.floor) else { return };
        let mut listed_ids = HashSet::new();
        let mut eligible_keys = Vec::new();
        for (key, waiter) in self.waiters.iter().take_while(|(_, waiter)| waiter.access == Access::Shared) {
            // Count the local roster entries ahead. Earlier sharers may use this waiter's entry too.
            let local_before = listed_ids.len() - usize::from(listed_ids.contains(&waiter.id));
            if !self.is_clear_of_writers(*key, local_before) {
                break;
            }
            if self.roster.lists(waiter.id) {
                listed_ids.insert(waiter.id);
            }
            if !waiter.has_offer && waiter.timing == timing {
                eligible_keys.push(*key);
            }
        }
        for key in eligible_keys {
            self.attach(now, key, seat, lease_freshness);
        }
    }

    /// Returns whether the roster was read recently enough to cover this sharer's arrival, and lists no
    /// writer of another node ahead of it. `local_before` is the number of local entries ahead.
    fn is_clear_of_writers(&self, key: Key, local_before: usize) -> bool {
        !self.reads.has_last_failed
            && Freshness::of(self.waiters[&key].since, self.reads.last_at()).is_usable()
            && !self.roster.has_exclusive_ahead(key.priority(), local_before)
    }

    /// Polls the roster, because no watch reports that a writer has left. Behind a single writer, the
    /// interval starts short and doubles.
    fn poll_roster(&mut self, now: Moment, key: Key, writers_ahead: usize) {
        if self.reads.in_flight_since().is_some() {
            return;
        }
        let waiter = self.waiters[&key];
        let last = self.reads.last_at().unwrap_or(waiter.since);
        let max_pause = POLL_INTERVAL.min(waiter.timing.ttl() / 3);
        let pause = if writers_ahead > 1 { max_pause } else { max_pause.min(last.since(waiter.since)) };
        if self.is_due_or_wake(now, last.after(pause.max(self.config.window()))) {
            self.read_roster(now);
        }
    }

    /// Dismisses the impatient sharers that new reads show to be blocked, and starts those reads if they are
    /// missing. `outcome` says why the next waiter was not served. Returns whether any sharer was dismissed.
    pub(super) fn dismiss_impatient(&mut self, now: Moment, outcome: ServeOutcome) -> bool {
        let Some((&last_impatient_from, _)) = self.impatient.last_key_value() else { return false };
        // Store failures count too, because the waiter ahead may retry its request for ever.
        let has_store_error = matches!(self.obstacle, Some(Obstacle::Store(_)));
        let is_blocked = outcome == ServeOutcome::Blocked;
        if is_blocked && self.reads.last_arrivals() < last_impatient_from {
            self.read_roster(now);
        }
        if (is_blocked || has_store_error) && self.checks.last_arrivals() < last_impatient_from {
            self.check_lease(now);
        }

        // Dismiss only the sharers that became impatient before the deciding reads began.
        let covered_arrivals = if has_store_error && self.checks.has_last_failed {
            self.checks.last_arrivals()
        } else if is_blocked && self.places[ONLY_PLACE].expiry().is_some() {
            self.reads.last_arrivals().min(self.checks.last_arrivals())
        } else {
            return false;
        };
        let keys = self.impatient.range(..=covered_arrivals).map(|(_, key)| *key);
        let dismissed_keys: Vec<Key> = keys.filter(|key| !self.waiters[key].has_offer).collect();
        for key in &dismissed_keys {
            self.leave(now, *key);
            self.actions.push(Action::Dismissed(*key));
        }
        !dismissed_keys.is_empty()
    }

    /// Begins a read of the lease and its seats, unless one is in flight.
    pub(super) fn check_lease(&mut self, now: Moment) {
        if self.checks.in_flight_since().is_none() {
            self.checks.begin(now, self.arrivals);
            self.seats.begin_check();
            self.actions.push(Action::CheckLease);
        }
    }
}
