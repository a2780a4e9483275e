//! A queue's view of one *place*: a plain lease, or one of the leases of a semaphore. The view only decides
//! when to ask. The store decides who holds the lease.
//!
//! A *term* is one unbroken period of holding the lease, and is identified by its fencing token ([`Fence`]).
//! An *offer* is the queue's permission for one waiter to request the place. A *sharer* is a caller that
//! joins a shared term.

use leasehold_core::{AttemptId, Fence, Held, LeaseRecord, LeaseState, Moment, ReplicaId, backoff::doubled};
use std::time::Duration;

/// The range of the back-off between reads of a lease that is about to expire.
const MIN_READ_BACKOFF: Duration = Duration::from_millis(1);
const MAX_READ_BACKOFF: Duration = Duration::from_secs(1);

/// A point in the life of a lease. Answers and records arrive in any order, and the higher version is the
/// later one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    term: Option<Fence>,
    stage: Stage,
}

impl Version {
    /// Sorts below the version of any answer or record.
    const UNKNOWN: Self = Self { term: None, stage: Stage::Held };
}

/// The stages of a term, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Held,
    /// The term has ended, and the lease is reserved for another replica.
    Reserved,
    Over,
}

/// Whether the queue believes that the place can be acquired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Free {
        since: Moment,
    },
    /// The place is held, or reserved for another replica. Its record should be read again at `until`.
    Taken {
        until: Moment,
    },
    /// The term should have expired, and the record is being read to confirm that.
    Reading,
}

/// Where a record comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Watch,
    Read,
}

/// A shared term's refusal of a sharer that the queue had allowed to join.
#[derive(Debug, Clone, Copy)]
struct JoinRefusal {
    term: Fence,
    at: Moment,
}

/// An offer to a waiter of this node, until its request is over.
#[derive(Debug, Clone, Copy)]
struct OpenOffer {
    waiter: AttemptId,
    at: Moment,
    /// The version of the place when the offer was made.
    version: Version,
}

/// What a queue knows of one place from the store's answers and records, and its open offer for that place.
#[derive(Debug, Clone)]
pub(super) struct Place {
    state: State,
    /// When the place was last seen to change from taken to free.
    pub(super) freed_at: Option<Moment>,
    version: Version,
    offer: Option<OpenOffer>,
    /// Whether the last record has shown a reservation for this replica, and no waiter has asked since.
    pub(super) is_reserved_here: bool,
    /// The latest term that is known to be shared.
    shared_term: Option<Fence>,
    /// The latest refusal of a sharer of this queue.
    join_refusal: Option<JoinRefusal>,
    /// The exclusive term of this queue that has not ended yet.
    local_term: Option<Fence>,
    /// The minimum time until the next read. It grows while the store keeps reporting that the same term is
    /// about to expire, which would otherwise cause a busy loop.
    read_backoff: Duration,
}

impl Place {
    /// Creates a place in an unknown state, which counts as free.
    pub(super) const fn unknown(now: Moment) -> Self {
        Self {
            state: State::Free { since: now },
            freed_at: None,
            version: Version::UNKNOWN,
            offer: None,
            is_reserved_here: false,
            shared_term: None,
            join_refusal: None,
            local_term: None,
            read_backoff: Duration::ZERO,
        }
    }

    /// Returns whether an answer or a record has shown the state of the place.
    pub(super) fn is_known(&self) -> bool {
        self.version != Version::UNKNOWN
    }

    /// Returns the latest known term.
    pub(super) const fn term(&self) -> Option<Fence> {
        self.version.term
    }

    /// Returns when the place became free, or `None` if it is not free or is already offered to a waiter.
    pub(super) const fn available_since(&self) -> Option<Moment> {
        match self.state {
            State::Free { since } if self.offer.is_none() => Some(since),
            _ => None,
        }
    }

    /// Returns whether a shared term holds the place.
    pub(super) fn is_shared(&self) -> bool {
        self.shared_term.is_some() && self.version == Version { term: self.shared_term, stage: Stage::Held }
    }

    /// Returns when the current shared term last refused a sharer of this queue.
    pub(super) fn join_refused_at(&self) -> Option<Moment> {
        let JoinRefusal { term, at } = self.join_refusal?;
        let is_current_term = self.is_shared() && self.shared_term == Some(term);
        if is_current_term { Some(at) } else { None }
    }

    pub(super) const fn is_offered(&self) -> bool {
        self.offer.is_some()
    }

    /// Returns for how long the place has been free, or zero if it is not free.
    pub(super) fn idle_for(&self, now: Moment) -> Duration {
        if let State::Free { since } = self.state { now.since(since) } else { Duration::ZERO }
    }

    /// Returns when a taken place may have become free, so that a read is due. `None` in any other state.
    pub(super) const fn expiry(&self) -> Option<Moment> {
        if let State::Taken { until } = self.state { Some(until) } else { None }
    }

    pub(super) const fn has_local_term(&self) -> bool {
        self.local_term.is_some()
    }

    /// Returns whether this queue holds or is requesting the place, and so needs no watch for it.
    pub(super) fn is_local(&self) -> bool {
        self.offer.is_some() || self.is_held_here()
    }

    /// Returns whether this queue's term `fence` still holds the place, and no waiter has an offer for it.
    pub(super) fn can_pass_on(&self, fence: Fence) -> bool {
        self.offer.is_none() && self.local_term == Some(fence) && self.is_held_here()
    }

    fn is_held_here(&self) -> bool {
        self.has_local_term() && self.version == Version { term: self.local_term, stage: Stage::Held }
    }

    /// Opens an offer to `waiter`, and clears `is_reserved_here`, because that waiter is about to ask.
    pub(super) const fn offer_to(&mut self, now: Moment, waiter: AttemptId) {
        self.is_reserved_here = false;
        self.offer = Some(OpenOffer { waiter, at: now, version: self.version });
    }

    /// Transfers the open offer, if there is one, to `waiter`.
    pub(super) const fn move_offer_to(&mut self, waiter: AttemptId) {
        if let Some(offer) = &mut self.offer {
            offer.waiter = waiter;
        }
    }

    pub(super) fn offered_at(&self) -> Option<Moment> {
        self.offer.map(|offer| offer.at)
    }

    pub(super) fn is_offered_to(&self, waiter: AttemptId) -> bool {
        self.offer.is_some_and(|offer| offer.waiter == waiter)
    }

    /// Ends the open offer. `held` is the term that the store reported as holding the place, if any.
    pub(super) fn on_answer(&mut self, now: Moment, held: Option<&Held>) {
        let Some(offer) = self.offer.take() else { return };
        let Some(held) = held else { return };
        let stage = if held.reserved { Stage::Reserved } else { Stage::Held };
        let version = Version { term: Some(held.fence), stage };
        // Ignore an answer that a newer record from the watch has overtaken. If no record came in between, an
        // older term means that the store has lost its counter.
        if self.version == offer.version || version >= self.version {
            self.shared_term = held.by.is_shared().then_some(held.fence);
            self.set_taken(now, version, held.check_after());
        }
    }

    pub(super) const fn on_join_refused(&mut self, now: Moment, fence: Fence) {
        self.join_refusal = Some(JoinRefusal { term: fence, at: now });
    }

    /// Makes a read due after this queue has left a shared term. Only the store knows whether other sharers
    /// remain.
    pub(super) fn on_sharer_left(&mut self, now: Moment, fence: Fence) {
        if self.term() == Some(fence) && !self.is_free() {
            self.state = State::Taken { until: now };
        }
    }

    /// Records that this queue was granted an exclusive term.
    pub(super) const fn on_term_begun(&mut self, fence: Fence) {
        self.local_term = Some(fence);
    }

    /// Handles the end of this queue's exclusive term. Frees the place, unless a later term is known.
    pub(super) fn on_term_ended(&mut self, now: Moment, fence: Fence) {
        if self.local_term == Some(fence) {
            self.local_term = None;
        }
        if self.term() <= Some(fence) {
            self.set_free(now, Version { term: Some(fence), stage: Stage::Over });
        }
    }

    /// Records that the place is being read. Meanwhile it is not available, and has no expiry.
    pub(super) const fn begin_read(&mut self) {
        self.state = State::Reading;
    }

    /// Treats the place as free after a failed read. A waiter then sends a request, which retries and reports
    /// failures.
    pub(super) fn on_read_failed(&mut self, now: Moment) {
        if self.state == State::Reading {
            self.state = State::Free { since: now };
        }
    }

    /// Applies a record unless it is outdated. Returns whether it was applied.
    pub(super) fn on_record(
        &mut self,
        now: Moment,
        record: &LeaseRecord,
        local_replica: &ReplicaId,
        source: Source,
    ) -> bool {
        let stage = match &record.state {
            LeaseState::Held { .. } => Stage::Held,
            LeaseState::Reserved { successor, .. } if successor != local_replica => Stage::Reserved,
            // A lease that is reserved for this replica is free as far as this queue is concerned.
            LeaseState::Reserved { .. } | LeaseState::Vacant => Stage::Over,
        };
        let version = Version { term: record.counter, stage };
        // An older version is normally a late message. But if the record is empty, or answers the read that
        // this place waits for, the store has lost data, and the record must be applied.
        let is_emptied = record.counter.is_none();
        let is_awaited = source == Source::Read && self.state == State::Reading;
        if version < self.version && !is_emptied && !is_awaited {
            return false;
        }
        self.shared_term = record.claim().filter(|claim| claim.replica.is_shared()).map(|claim| claim.fence);
        self.is_reserved_here = stage == Stage::Over && record.state != LeaseState::Vacant;
        match stage {
            Stage::Held | Stage::Reserved => self.set_taken(now, version, record.remaining()),
            Stage::Over => self.set_free(now, version),
        }
        true
    }

    const fn is_free(&self) -> bool {
        matches!(self.state, State::Free { .. })
    }

    fn set_free(&mut self, now: Moment, version: Version) {
        let was_free = self.is_free();
        if !was_free {
            self.freed_at = Some(now);
        }
        // The idle time also restarts if a whole term has passed unobserved.
        if !was_free || self.term() != version.term {
            self.state = State::Free { since: now };
        }
        self.version = version;
    }

    /// Marks the place as taken for `remaining`, but at least for the read back-off, which this updates.
    fn set_taken(&mut self, now: Moment, version: Version, remaining: Duration) {
        self.read_backoff = if self.term() == version.term && remaining <= self.read_backoff {
            doubled(self.read_backoff, 1, MAX_READ_BACKOFF).max(MIN_READ_BACKOFF)
        } else {
            MIN_READ_BACKOFF
        };
        self.state = State::Taken { until: now.after(remaining.max(self.read_backoff)) };
        self.version = version;
    }
}
