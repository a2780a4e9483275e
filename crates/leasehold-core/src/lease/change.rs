//! Decides how acquire, renew and release change a lease that is held exclusively. The result is a
//! [`Decision`], which the store carries out by compare-and-swap.
//!
//! A *term* is one unbroken hold of the lease. It may leave a *note* for the next term. The note's bytes are
//! the entry's *attachment*, and the lease itself only records which term wrote them.

use super::{Holder, Lease, Owner};
use crate::{
    Acquire, AcquireRequest, Claim, Ended, Fence, Force, Granted, Held, Predecessor, Release, ReleaseOptions,
    Renew, ReplicaId, StoreErrorKind, TraceContext, WorkEnd, WorkFailure,
    driver::{Attachment, Liveness},
    fenced::MAX_JUMP,
};
use std::time::Duration;

/// The result of evaluating a request: the change that the store must apply, and the answer `A` to return
/// once it has done so.
#[derive(Debug, Clone, PartialEq)]
#[must_use]
pub enum Decision<A> {
    /// No change. The answer is only as current as the state that it was decided on.
    Answer(A),
    /// No change. The request fails with this error.
    Refuse(StoreErrorKind),
    /// Renew the claim, so that it expires this long from now.
    Extend(Duration, A),
    /// Write a new state.
    Write(Box<Next>, A),
}

/// The next state of a lease.
#[derive(Debug, Clone, PartialEq)]
pub struct Next {
    /// The lease.
    pub lease: Lease,
    /// How long from now the lease stays held or reserved; `None` if it is vacant.
    pub ttl: Option<Duration>,
    /// The change of the stored note.
    pub attachment: Attachment,
}

/// The answer to a request to raise the counter of a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields name the term")]
pub enum Raised {
    /// The counter was raised, and nothing else has changed.
    Done,
    /// The counter has this value, which is high enough.
    Unchanged(Fence),
    /// This term was ended, and the counter was raised.
    Forced { fence: Fence, replica: ReplicaId },
    /// Nothing has changed, because this term is alive.
    Held { fence: Fence, replica: ReplicaId },
}

impl Lease {
    /// Decides an acquire request, following the rules in [`store`](crate::store). `now` is the store's clock
    /// in milliseconds.
    ///
    /// A repetition of the holder's attempt is granted again, under the same fencing token. Any other request
    /// gets a new token, unless the lease is held or is reserved for another replica, a semaphore may hold
    /// places of its name, the attempt's term has already ended, or the tokens are exhausted.
    ///
    /// The answer to a granted request contains no note. If [`Holder::inherited`] is set, the attachment is
    /// the note.
    pub fn acquire(
        &self,
        liveness: Liveness,
        now: Option<u64>,
        request: &AcquireRequest,
    ) -> Decision<Acquire> {
        let mut next = self.settled(liveness);
        match (&next.owner, next.fence) {
            // A repeated attempt gets the same answer. It is written under a new version, so that delayed
            // writes on behalf of the first request do not affect this one.
            (Owner::Holder(holder), Some(fence)) if holder.attempt == request.attempt => {
                let answer = grant_answer(request, fence, &next.predecessor);
                return self.write_decision(next, Some(request.ttl), Attachment::Keep, answer);
            }
            (Owner::Holder(Holder { replica, .. }), Some(fence)) => {
                return held_answer(replica, fence, liveness);
            }
            (Owner::Successor(successor), Some(fence)) if *successor != request.replica => {
                let held = Held { by: successor.clone(), fence, remaining: liveness.left(), reserved: true };
                return Decision::Answer(Acquire::Held(held));
            }
            _ => {}
        }

        if let (Some(semaphore), Some(fence)) = (&next.semaphore, next.fence) {
            return Decision::Answer(Acquire::Held(semaphore.held(fence)));
        }
        if next.spent.contains(&request.attempt) {
            return Decision::Refuse(StoreErrorKind::SpentAttempt);
        }
        let floor = request.floor.max(self.floor);
        next.floor = None;
        let Some(fence) = Fence::after(next.fence, floor) else {
            let highest = next.fence.max(floor).unwrap_or(Fence::MAX);
            return Decision::Refuse(StoreErrorKind::FenceExhausted(highest));
        };

        next.fence = Some(fence);
        next.owner = Owner::Holder(Holder {
            replica: request.replica.clone(),
            attempt: request.attempt,
            since: now,
            crash_witness: request.crash_witness,
            trace: request.trace.clone(),
            inherited: next.note.take(),
        });
        let answer = grant_answer(request, fence, &next.predecessor);
        self.write_decision(next, Some(request.ttl), Attachment::Keep, answer)
    }

    /// Like [`acquire`](Self::acquire), but grants only a lease that has never been held. Answers `None`
    /// where `acquire` would begin a later term.
    pub(crate) fn acquire_new(
        &self,
        liveness: Liveness,
        now: Option<u64>,
        request: &AcquireRequest,
    ) -> Decision<Option<Acquire>> {
        let is_repeated = self.holder().is_some_and(|holder| holder.attempt == request.attempt);
        match self.acquire(liveness, now, request) {
            Decision::Write(..) if self.fence.is_some() && !is_repeated => Decision::Answer(None),
            Decision::Write(next, answer) => Decision::Write(next, Some(answer)),
            Decision::Answer(answer) => Decision::Answer(Some(answer)),
            Decision::Extend(ttl, answer) => Decision::Extend(ttl, Some(answer)),
            Decision::Refuse(kind) => Decision::Refuse(kind),
        }
    }

    /// Decides a renewal. Only a live claim that matches exactly is extended.
    pub fn renew(&self, liveness: Liveness, claim: &Claim, ttl: Duration) -> Decision<Renew> {
        match liveness {
            Liveness::Live(_) if self.is_held_by(claim) => {
                Decision::Extend(ttl, Renew::Renewed { remaining: ttl })
            }
            // The store cannot see the holder's session, but may see it again in a moment. The lease was not
            // granted again, so fail the request without declaring the claim lost.
            Liveness::Orphaned if self.is_held_by(claim) => Decision::Refuse(StoreErrorKind::SessionMissing),
            _ => Decision::Answer(Renew::NotHolder(self.not_holder(liveness))),
        }
    }

    /// Decides a release. A claim that has expired, or does not match exactly, changes nothing.
    pub fn release(&self, liveness: Liveness, claim: &Claim, options: &ReleaseOptions) -> Decision<Release> {
        // An orphaned claim, whose session the store cannot see, may still be released, because no other
        // replica has acquired the lease.
        if liveness == Liveness::Expired || !self.is_held_by(claim) {
            return Decision::Answer(Release::NotHolder(self.not_holder(liveness)));
        }
        self.end_by_release(options)
    }

    /// Ends the current term, and reserves the lease if `options` names a successor. The caller has checked
    /// the claim.
    pub(super) fn end_by_release(&self, options: &ReleaseOptions) -> Decision<Release> {
        let to_predecessor =
            if options.successor.is_some() { Predecessor::HandedOff } else { Predecessor::Released };
        // A term that did no work passes on its predecessor's outcome, and the note that it inherited.
        let work = if options.unused { self.predecessor.work_to_pass_on() } else { options.work };
        let failure = self.failure_after(options).map(Into::into);
        let mut next =
            self.after_term(options.trace.clone(), work, |ended| to_predecessor(Ended { failure, ..ended }));

        let attachment = match &options.note {
            Some(note) => {
                next.note = Some(note.from());
                Attachment::Put(note.shared())
            }
            None if options.unused => {
                next.note = self.holder().and_then(|holder| holder.inherited);
                Attachment::Keep
            }
            None => Attachment::Delete,
        };

        let mut ttl = None;
        if let Some((successor, window)) = &options.successor {
            next.owner = Owner::Successor(successor.clone());
            ttl = Some(*window);
        }
        self.write_decision(next, ttl, attachment, Release::Released)
    }

    /// Returns the failure to store with a release, unless the outcome of the work says all that is known.
    fn failure_after(&self, options: &ReleaseOptions) -> Option<WorkFailure> {
        let earlier = self.predecessor.failure();
        let failure = if options.unused {
            earlier?
        } else if options.work == WorkEnd::Failed {
            WorkFailure {
                in_a_row: earlier.map_or(1, |earlier| earlier.in_a_row.saturating_add(1)),
                error: options.failure.as_ref().and_then(|failure| failure.error.clone()),
            }
        } else {
            return None;
        };
        (failure != WorkFailure::UNEXPLAINED).then_some(failure)
    }

    /// Decides a release and the next acquire request as one change. Returns `None` if either fails, if they
    /// concern different leases, or if the release names a successor. Otherwise returns:
    ///
    /// - the state after the release, which is needed if the grant must be revoked;
    /// - the state after the acquire;
    /// - the grant.
    pub(crate) fn release_and_acquire(
        &self,
        liveness: Liveness,
        now: Option<u64>,
        (claim, options): (&Claim, &ReleaseOptions),
        request: &AcquireRequest,
    ) -> Option<(Self, Next, Granted)> {
        let Decision::Write(after_release, _) = self.release(liveness, claim, options) else { return None };
        let Next { lease: released, ttl: None, attachment } = *after_release else { return None };
        match released.acquire(Liveness::Expired, now, request) {
            // A grant keeps the note of a released lease, so only the release changes the attachment.
            Decision::Write(next, Acquire::Granted(granted)) if request.name == claim.name => {
                Some((released, Next { attachment, ..*next }, granted))
            }
            _ => None,
        }
    }

    /// Decides a forced release, which ends the current claim and records who forced it (`by`) and the
    /// `reason`. A lease that is reserved for a successor has no claim, and stays as it is.
    pub fn force_release(&self, liveness: Liveness, by: &ReplicaId, reason: &str) -> Decision<Force> {
        if !liveness.is_live() {
            return Decision::Answer(Force::Vacant);
        }
        let (Some(holder), Some(fence)) = (self.holder(), self.fence) else {
            return Decision::Answer(Force::Vacant);
        };

        let next = self.after_force(by, reason);
        let answer = Force::Forced { fence, replica: holder.replica.clone() };
        self.write_decision(next, None, Attachment::Delete, answer)
    }

    /// Decides [`raise_counter`](crate::LeaseStore::raise_counter).
    pub(crate) fn raise_counter(
        &self,
        liveness: Liveness,
        floor: Fence,
        force: Option<(&ReplicaId, &str)>,
    ) -> Decision<Raised> {
        if let Some(counter) = self.fence.filter(|counter| *counter >= floor) {
            return Decision::Answer(Raised::Unchanged(counter));
        }
        let counter = self.fence.map_or(0, Fence::get);
        // The next token is one higher, and resources must still accept it.
        if floor.get() - counter >= MAX_JUMP {
            let problem = format!("the token {floor} is implausibly far above the last one, {counter}");
            return Decision::Refuse(StoreErrorKind::Config(problem.into()));
        }

        let mut next = self.settled(liveness);
        let mut answer = Raised::Done;
        if let (Some(holder), Some(fence)) = (next.holder(), next.fence) {
            let replica = holder.replica.clone();
            let Some((by, reason)) = force else { return Decision::Answer(Raised::Held { fence, replica }) };
            next = self.after_force(by, reason);
            answer = Raised::Forced { fence, replica };
        }
        next.fence = Some(floor);
        let reservation = matches!(next.owner, Owner::Successor(_)).then(|| liveness.left());
        self.write_decision(next, reservation, Attachment::Keep, answer)
    }

    fn after_force(&self, by: &ReplicaId, reason: &str) -> Self {
        let forced = |ended| Predecessor::Forced { ended, by: by.clone(), reason: reason.into() };
        self.after_term(TraceContext::NONE, WorkEnd::Unknown, forced)
    }

    /// Returns the state with expiry applied: if the entry is no longer live, its term or reservation has
    /// ended.
    #[must_use]
    pub fn settled(&self, liveness: Liveness) -> Self {
        match (liveness, &self.owner) {
            (Liveness::Live(_), _) | (_, Owner::Nobody) => self.clone(),
            (_, Owner::Successor(_)) => Self { owner: Owner::Nobody, ..self.clone() },
            (Liveness::Expired, Owner::Holder(_)) => {
                self.after_term(TraceContext::NONE, WorkEnd::Unknown, Predecessor::Expired)
            }
            (Liveness::Orphaned, Owner::Holder(_)) => {
                self.after_term(TraceContext::NONE, WorkEnd::Unknown, Predecessor::Crashed)
            }
        }
    }

    /// Returns the state after the term has ended. Its trace is `trace`, or else that of the acquire request.
    /// An inherited note is dropped, so that the next term does not take it for a new one.
    fn after_term(
        &self,
        trace: TraceContext,
        work: WorkEnd,
        to_predecessor: impl FnOnce(Ended) -> Predecessor,
    ) -> Self {
        let (Some(holder), Some(fence)) = (self.holder(), self.fence) else { return self.clone() };
        let trace = if trace.is_none() { holder.trace.clone() } else { trace };
        Self {
            format: self.format.clone(),
            fence: Some(fence),
            owner: Owner::Nobody,
            predecessor: to_predecessor(Ended { trace, ..Ended::new(fence, holder.replica.clone(), work) }),
            // Keep only the attempts of the last two terms.
            spent: std::iter::once(holder.attempt).chain(self.spent.first().copied()).collect(),
            note: None,
            shared: None,
            forget: self.forget,
            semaphore: self.semaphore,
            floor: None,
        }
    }

    /// Builds the decision to write `next`.
    fn write_decision<A>(
        &self,
        next: Self,
        ttl: Option<Duration>,
        attachment: Attachment,
        answer: A,
    ) -> Decision<A> {
        Decision::Write(Box::new(self.next(next, ttl, attachment)), answer)
    }

    /// Builds the change to `next`, and adjusts `attachment` to whether a note exists before and after.
    pub(super) fn next(&self, next: Self, ttl: Option<Duration>, attachment: Attachment) -> Next {
        let attachment = match attachment {
            // There is no note, so the store need not delete one.
            Attachment::Delete if !self.has_note() => Attachment::Keep,
            // The term that inherited the note has expired, so the note will not be read again.
            Attachment::Keep if self.has_note() && !next.has_note() => Attachment::Delete,
            attachment => attachment,
        };
        Next { lease: next, ttl, attachment }
    }

    /// Returns whether a note is attached.
    fn has_note(&self) -> bool {
        self.note.is_some() || self.holder().is_some_and(|holder| holder.inherited.is_some())
    }
}

/// Builds the answer that grants `request`, without an inherited note.
pub(super) fn grant_answer(request: &AcquireRequest, fence: Fence, predecessor: &Predecessor) -> Acquire {
    let predecessor = predecessor.clone();
    Acquire::Granted(Granted {
        claim: request.granted(fence),
        remaining: request.ttl,
        predecessor,
        inherited: None,
    })
}

/// Builds the answer that the replica `by` holds the lease.
pub(super) fn held_answer(by: &ReplicaId, fence: Fence, liveness: Liveness) -> Decision<Acquire> {
    Decision::Answer(Acquire::Held(Held {
        by: by.clone(),
        fence,
        remaining: liveness.left(),
        reserved: false,
    }))
}
