//! The simulated store: it decides on a lease by the real rules, and records what it did.
//!
//! A *claim* is the store's record of who holds the lease. If the run's [`Mutant`], a deliberate bug, is one
//! of the store, then the store breaks that rule, so that the checks of the history can be shown to fail.

use super::{Mutant, entry::Entry};
use crate::history::{Event, Step, What};
use leasehold_core::{
    Acquire, AcquireRequest, AttemptId, Claim, LeaseName, LeaseRecord, LeaseState, Moment, Release,
    ReleaseOptions, Renew, Renewal, ReplicaId, StoreErrorKind,
};

/// A store must refuse a repeated attempt until this many further terms have begun.
const REMEMBERED_ATTEMPTS: usize = 2;

/// A request from a replica to the store.
#[derive(Debug, Clone)]
pub(super) enum Request {
    Acquire(AcquireRequest),
    Renew(Renewal),
    Release(Claim, ReleaseOptions),
    Inspect,
}

/// The store's answer to a [`Request`].
#[derive(Debug, Clone)]
pub(super) enum Answer {
    Acquire(Acquire),
    Renew(Renew),
    Release(Release),
    Inspect(LeaseRecord),
    /// The request has failed at once and without effect, because the store is down.
    Refused,
}

/// A store that keeps a single lease.
#[derive(Debug)]
pub(super) struct Store {
    entry: Entry,
    name: LeaseName,
    mutant: Option<Mutant>,
    /// The attempts that were granted, in their order.
    granted: Vec<AttemptId>,
}

impl Store {
    pub(super) fn new(name: LeaseName, mutant: Option<Mutant>) -> Self {
        Self { entry: Entry::default(), name, mutant, granted: Vec::new() }
    }

    /// Returns the lease as a client would see it at `now`.
    pub(super) fn record(&self, now: Moment) -> LeaseRecord {
        self.entry.record(now, &self.name)
    }

    /// Carries out a request, and records its effect on the claims.
    pub(super) fn serve(&mut self, now: Moment, request: &Request, history: &mut Vec<Event>) -> Answer {
        let before = self.record(now);
        let answer = match request {
            Request::Acquire(request) => Answer::Acquire(self.acquire(now, request, &before)),
            Request::Renew(renewal) => Answer::Renew(self.renew(now, renewal, &before)),
            Request::Release(claim, options) => {
                let by_name = self.mutant == Some(Mutant::ReleaseByName);
                let claim = if by_name { before.claim().unwrap_or(claim) } else { claim };
                Answer::Release(self.entry.release(now, claim, options))
            }
            Request::Inspect => Answer::Inspect(before.clone()),
        };
        self.log_changes(now, &before, Some(request), history);
        answer
    }

    /// Handles the crash of a replica's process. Its claim ends if it asked the store to detect crashes.
    pub(super) fn crash(&mut self, now: Moment, replica: &ReplicaId, history: &mut Vec<Event>) {
        let before = self.record(now);
        if self.entry.crash(now, replica) {
            self.log_changes(now, &before, None, history);
        }
    }

    /// Serves an acquire request, with the mutant's bug if it has one here. `before` is the current record.
    fn acquire(&mut self, now: Moment, request: &AcquireRequest, before: &LeaseRecord) -> Acquire {
        match self.mutant {
            Some(Mutant::CounterInRecord) => {
                if before.state == LeaseState::Vacant {
                    self.entry = Entry::default();
                }
                // Also ignore `floor`, the highest token that the client has seen. It would restore the
                // counter, and so hide the bug.
                self.entry.acquire(now, &AcquireRequest { floor: None, ..request.clone() })
            }
            Some(Mutant::ExpiryUnchecked) => {
                if let Some(claim) = before.claim()
                    && claim.attempt != request.attempt
                {
                    let _ = self.entry.release(now, claim, &ReleaseOptions::default());
                }
                self.entry.acquire(now, request)
            }
            Some(Mutant::SpentIsForgotten) => match self.entry.acquire(now, request) {
                Acquire::Refused(error) if *error.kind() == StoreErrorKind::SpentAttempt => {
                    // Disguise the attempt under another id, so that the real rules grant it.
                    let attempt = AttemptId::from_bytes(request.attempt.as_bytes().map(|byte| !byte));
                    self.entry.acquire(now, &AcquireRequest { attempt, ..request.clone() })
                }
                answer => answer,
            },
            _ => self.entry.acquire(now, request),
        }
    }

    fn renew(&mut self, now: Moment, renewal: &Renewal, before: &LeaseRecord) -> Renew {
        match before.claim() {
            Some(claim) if self.mutant == Some(Mutant::RenewByName) => {
                self.entry.renew(now, &Renewal { claim: claim.clone(), ttl: renewal.ttl })
            }
            _ => self.entry.renew(now, renewal),
        }
    }

    fn was_recently_granted(&self, attempt: AttemptId) -> bool {
        self.granted.iter().rev().take(REMEMBERED_ATTEMPTS).any(|granted| *granted == attempt)
    }

    /// Appends an event for each claim that has ended, begun or been extended since `before`. `request` is
    /// the cause, or `None` for a crash. Also adds a newly granted attempt to `self.granted`.
    fn log_changes(
        &mut self,
        now: Moment,
        before: &LeaseRecord,
        request: Option<&Request>,
        history: &mut Vec<Event>,
    ) {
        let after = self.record(now);
        let mut push_event = |claim: &Claim, what| {
            let lease = claim.name.to_string();
            let replica = claim.replica.to_string();
            history.push(Event { at: now.as_nanos(), lease, replica, fence: claim.fence.get(), what });
        };

        if let Some(ended) = before.claim()
            && after.claim() != Some(ended)
        {
            push_event(ended, What::Vacated);
        }

        let Some(claim) = after.claim() else { return };
        let remaining = after.remaining();
        let by = match request {
            Some(Request::Acquire(request)) if before.claim() != Some(claim) => {
                let is_revival = self.was_recently_granted(request.attempt);
                self.granted.push(request.attempt);
                if is_revival { Step::Revival } else { Step::Grant }
            }
            Some(Request::Acquire(_)) if remaining != before.remaining() => Step::Repeat,
            Some(Request::Renew(_)) if remaining != before.remaining() => Step::Renewal,
            _ => return,
        };
        push_event(claim, What::Held { until: now.after(remaining).as_nanos(), by });
    }
}
