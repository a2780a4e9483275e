//! The changes of a *shared* term, which has several holders, one fencing token and one ttl.
//!
//! Each holder, a *sharer*, gets a *seat* in the lease's entry, if there is room. The seats show when the
//! last sharer has left, so that the term can end before its expiry. Once a sharer has joined without a seat,
//! releases no longer end the term.
//!
//! Safety rests on two rules:
//!
//! 1. Every change rewrites the entry by compare-and-swap, instead of only extending its ttl. A change
//!    therefore succeeds only if it was sent after the previous one was applied, so a delayed request cannot
//!    bring the expiry forward.
//! 2. Every write that continues the term resets its expiry to the term's full ttl, which covers each sharer
//!    that has not left, dead or alive.

mod term;

pub(super) use term::SharedTerm;

use super::{
    Lease,
    change::{Decision, Next, grant_answer, held_answer},
};
use crate::{
    Acquire, AcquireRequest, AttemptId, Claim, Fence, Release, ReleaseOptions, Renew, Renewal, ReplicaId,
    StoreErrorKind,
    driver::{Attachment, Liveness},
    roster::Barrier,
    store::{ShareMode, Sharers},
};
use std::{sync::Arc, time::Duration};

/// The serialized size of a lease beyond which no seat is added. It is below an entry's limit of 4,096 bytes,
/// because the counters in the record gain digits over time.
const MAX_SEATED_BYTES: usize = 4_000;

/// The time of a change, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ChangeTime {
    /// By the store's clock, if it has one.
    pub(crate) store: Option<u64>,
    /// By the store's clock, or else by the wall clock. This only serves to guess whether a seat is dead.
    pub(crate) stamp: u64,
}

impl Lease {
    /// Decides a request to join the shared term, or to begin one. A new term gets a fencing token above
    /// `new_floor`. That is at least `request.floor`, the highest token that the requester has seen.
    pub(crate) fn share(
        &self,
        liveness: Liveness,
        now: ChangeTime,
        request: &AcquireRequest,
        mode: ShareMode,
        new_floor: Option<Fence>,
    ) -> Decision<Acquire> {
        if self.spent.contains(&placeholder_attempt(request.attempt)) {
            return Decision::Refuse(StoreErrorKind::SpentAttempt);
        }
        let (Some(term), Some(fence)) = (self.shared_term(liveness), self.fence) else {
            return self.begin_shared(liveness, now, request, new_floor);
        };

        let is_repeated = term.seats.contains_key(&request.attempt);
        // A requester that has seen a higher token must not join. Resources may already refuse this term's
        // token, and new sharers would keep the useless term alive forever.
        let is_outranked = request.floor > Some(fence);
        let may_join = match mode {
            ShareMode::JoinOrBegin => true,
            // A barrier keeps new sharers out so that a crashed sharer's term can expire. It applies only
            // until the next renewal, which proves that a sharer is alive.
            ShareMode::UnlessBarred(barrier) => barrier != Barrier::new(fence, term.renewals()),
            ShareMode::BeginOnly => false,
        };
        let is_admitted = is_repeated || (may_join && !is_outranked);
        if !is_admitted {
            return held_answer(&ReplicaId::shared(), fence, liveness);
        }

        let mut term = term.clone();
        term.join(request.attempt, &request.replica, request.ttl, now.stamp);
        let mut next = self.next_with_term(term.clone());
        if !is_repeated && next.lease.is_overfull() {
            // The entry is full, so the sharer joins without a seat. The term can then end only by expiry.
            term.seats.remove(&request.attempt);
            term.has_unseated = true;
            next = self.next_with_term(term);
        }
        Decision::Write(next, grant_answer(request, fence, &self.predecessor))
    }

    /// Begins a shared term as an ordinary term with a placeholder as its holder, so that every version of
    /// leasehold sees the lease as held.
    fn begin_shared(
        &self,
        liveness: Liveness,
        now: ChangeTime,
        request: &AcquireRequest,
        floor: Option<Fence>,
    ) -> Decision<Acquire> {
        let placeholder_request = AcquireRequest {
            replica: ReplicaId::shared(),
            attempt: placeholder_attempt(request.attempt),
            floor,
            crash_witness: false,
            ..request.clone()
        };
        match self.acquire(liveness, now.store, &placeholder_request) {
            Decision::Write(new_term, Acquire::Granted(granted)) => {
                let mut term = SharedTerm::default();
                term.join(request.attempt, &request.replica, request.ttl, now.stamp);
                let mut next = new_term.lease.next_with_term(term);
                next.attachment = new_term.attachment;
                Decision::Write(next, grant_answer(request, granted.claim.fence, &granted.predecessor))
            }
            refusal => refusal,
        }
    }

    /// Decides the renewals of any number of sharers as one write.
    ///
    /// `first_conflict` is the state that made the first write of these renewals fail. If the term has been
    /// written twice since, the renewals succeed without a write of their own: the first of the two writes
    /// was applied after the renewals began, so the second was also *sent* after they began, and extends the
    /// term far enough. Without this, a sharer with high latency could lose every swap to faster ones.
    pub(crate) fn renew_shared(
        &self,
        liveness: Liveness,
        now: ChangeTime,
        renewals: &[&Renewal],
        first_conflict: Option<&Self>,
    ) -> Decision<Vec<Renew>> {
        let mut valid_renewals = Vec::new();
        let mut answers = Vec::new();
        for Renewal { claim, ttl } in renewals {
            if self.is_shared_by(liveness, claim) {
                valid_renewals.push((claim.attempt, *ttl));
                answers.push(Renew::Renewed { remaining: *ttl });
            } else {
                answers.push(Renew::NotHolder(self.not_holder(liveness)));
            }
        }

        let term = match self.shared_term(liveness) {
            Some(term) if !valid_renewals.is_empty() => term,
            _ => return Decision::Answer(answers),
        };
        if first_conflict.is_some_and(|earlier| self.is_written_twice_since(earlier))
            && valid_renewals.iter().all(|(attempt, ttl)| term.ttl_of(*attempt) >= *ttl)
        {
            return Decision::Answer(answers);
        }

        let mut term = term.clone();
        for (attempt, ttl) in valid_renewals {
            term.renew(attempt, ttl, now.stamp);
        }
        Decision::Write(self.next_with_term(term), answers)
    }

    /// Returns whether this is the same shared term as in `earlier`, at least two writes later.
    fn is_written_twice_since(&self, earlier: &Self) -> bool {
        let (Some(term), Some(earlier_term)) = (&self.shared, &earlier.shared) else { return false };
        earlier.owner == self.owner && term.writes.saturating_sub(earlier_term.writes) >= 2
    }

    /// Answers renewals that began before this state was sent to the store, so that they need no write of
    /// their own. Returns `None` unless this state gives each of them the ttl that it asks for.
    pub(crate) fn answer_covered(&self, renewals: &[&Renewal]) -> Option<Vec<Renew>> {
        let term = self.shared.as_deref()?;
        let mut answers = Vec::new();
        for Renewal { claim, ttl } in renewals {
            let is_covered =
                self.is_shared_by(Liveness::Live(term.ttl()), claim) && term.ttl_of(claim.attempt) >= *ttl;
            if !is_covered {
                return None;
            }
            answers.push(Renew::Renewed { remaining: *ttl });
        }
        Some(answers)
    }

    /// Decides the release of a sharer. The last one ends the term, unless any has joined without a seat.
    pub(crate) fn leave_shared(
        &self,
        liveness: Liveness,
        claim: &Claim,
        options: &ReleaseOptions,
    ) -> Decision<Release> {
        let mut term = match self.shared_term(liveness) {
            Some(term) if self.is_shared_by(liveness, claim) => term.clone(),
            _ => return Decision::Answer(Release::NotHolder(self.not_holder(liveness))),
        };
        let had_seat = term.leave(claim.attempt);
        if !had_seat {
            // The entry does not list this sharer, so there is nothing to write.
            return Decision::Answer(Release::Released);
        }

        if term.has_unseated || !term.seats.is_empty() {
            return Decision::Write(self.next_with_term(term), Release::Released);
        }
        // Sharers do not clean up after the previous term, so pass its outcome and its note on to the next
        // term.
        self.end_by_release(&ReleaseOptions {
            unused: true,
            trace: options.trace.clone(),
            ..ReleaseOptions::default()
        })
    }

    /// Returns the sharers of the live term, if it is shared.
    pub(crate) fn sharers(&self, liveness: Liveness, now: ChangeTime) -> Option<Sharers> {
        let term = self.shared_term(liveness)?;
        let mut seats: Vec<_> = term.seats.values().cloned().collect();
        seats.sort();
        let fence = self.fence?;
        let overdue = term.is_overdue(now.stamp).then(|| Barrier::new(fence, term.renewals()));
        Some(Sharers {
            fence,
            seats,
            attempts: term.seats.keys().copied().collect(),
            overdue_seats: term.overdue_seats(now.stamp),
            has_more: term.has_unseated,
            ttl: term.ttl(),
            overdue,
        })
    }

    /// Returns the number of seats in the stored term, or zero if it is not shared.
    pub(crate) fn seat_count(&self) -> u32 {
        self.shared.as_ref().map_or(0, |term| term.seats.len() as u32)
    }

    /// Returns the ttl that the last write gave the stored term, if that is shared.
    pub(crate) fn shared_ttl(&self) -> Option<Duration> {
        self.shared.as_deref().map(SharedTerm::ttl)
    }

    /// Returns the current term if it is shared and live.
    fn shared_term(&self, liveness: Liveness) -> Option<&SharedTerm> {
        if liveness.is_live() { self.shared.as_deref() } else { None }
    }

    /// Returns whether `claim` belongs to the live shared term. Once a sharer has joined without a seat, a
    /// matching fencing token is enough.
    fn is_shared_by(&self, liveness: Liveness, claim: &Claim) -> bool {
        let has_joined = |term: &SharedTerm| term.has_unseated || term.seats.contains_key(&claim.attempt);
        self.fence == Some(claim.fence) && self.shared_term(liveness).is_some_and(has_joined)
    }

    /// Builds the next state of a shared term that continues. Every such write goes through here, and so gets
    /// the full ttl. If the entry is too large, the seats' ttls and timestamps are dropped.
    fn next_with_term(&self, mut term: SharedTerm) -> Box<Next> {
        term.prepare_write();
        let ttl = Some(term.ttl());
        let mut lease = Self { shared: Some(Arc::new(term)), ..self.clone() };
        if lease.is_overfull()
            && let Some(term) = &mut lease.shared
        {
            Arc::make_mut(term).drop_records();
        }
        Box::new(Next { lease, ttl, attachment: Attachment::Keep })
    }

    fn is_overfull(&self) -> bool {
        self.to_text().len() > MAX_SEATED_BYTES
    }
}

/// Derives the attempt id of the placeholder holder from the first sharer's.
///
/// The ids differ only in the last byte, so that the queue of waiters can tell which of them got the lease.
/// They must differ, or undoing the sharer's attempt would release all sharers.
fn placeholder_attempt(first: AttemptId) -> AttemptId {
    let mut bytes = *first.as_bytes();
    let [.., last_byte] = &mut bytes;
    *last_byte = !*last_byte;
    AttemptId::from_bytes(bytes)
}
