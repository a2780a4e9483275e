//! The simulated store's entry for one lease. It applies the decisions of the real lease rules in virtual
//! time.

use leasehold_core::{
    Acquire, AcquireRequest, Claim, LeaseName, LeaseRecord, Moment, Note, Release, ReleaseOptions, Renew,
    Renewal, ReplicaId, StoreError, StoreErrorKind, Verb, bounds,
    driver::{Attachment, Liveness},
    internal::lease::{Decision, Lease},
};
use std::sync::Arc;

/// A lease with its expiry and its note.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct Entry {
    lease: Lease,
    /// When the latest hold or reservation expires, which may be in the past. `None` for a new entry, and
    /// after a write without a ttl.
    expires_at: Option<Moment>,
    /// The bytes that a holder has left for its successor.
    note: Option<Arc<[u8]>>,
    /// Whether the store sees that the holder's process has ended.
    is_orphaned: bool,
}

impl Entry {
    fn liveness(&self, now: Moment) -> Liveness {
        match self.expires_at.filter(|expires_at| *expires_at > now) {
            Some(_) if self.is_orphaned => Liveness::Orphaned,
            Some(expires_at) => Liveness::Live(expires_at.since(now)),
            None => Liveness::Expired,
        }
    }

    /// Applies a decision of the lease rules. Returns its answer, or an error if it is a refusal.
    fn apply<A>(&mut self, now: Moment, decision: Decision<A>) -> Result<A, StoreErrorKind> {
        let (ttl, answer) = match decision {
            Decision::Answer(answer) => return Ok(answer),
            Decision::Refuse(kind) => return Err(kind),
            Decision::Extend(ttl, answer) => (Some(ttl), answer),
            Decision::Write(next, answer) => {
                match next.attachment {
                    Attachment::Keep => {}
                    Attachment::Put(bytes) => self.note = Some(bytes),
                    Attachment::Delete => self.note = None,
                }
                self.lease = next.lease;
                self.is_orphaned = false;
                (next.ttl, answer)
            }
        };
        self.expires_at = ttl.map(|ttl| now.after(ttl));
        Ok(answer)
    }

    /// Decides on an acquire request. A grant gets the inherited note, which the lease rules leave out.
    pub(super) fn acquire(&mut self, now: Moment, request: &AcquireRequest) -> Acquire {
        let answer = bounds::ttl(request.ttl)
            .and_then(|()| self.apply(now, self.lease.acquire(self.liveness(now), None, request)));
        match answer {
            Ok(Acquire::Granted(mut granted)) => {
                granted.inherited = self.inherited_note();
                Acquire::Granted(granted)
            }
            Ok(answer) => answer,
            Err(kind) => Acquire::Refused(store_error(kind, Verb::Acquire, &request.name)),
        }
    }

    /// Returns the note that an earlier holder left for the current one, if any.
    fn inherited_note(&self) -> Option<Note> {
        let author = self.lease.holder()?.inherited?;
        Note::new(author, self.note.clone()?).ok()
    }

    pub(super) fn renew(&mut self, now: Moment, Renewal { claim, ttl }: &Renewal) -> Renew {
        let answer = self.apply(now, self.lease.renew(self.liveness(now), claim, *ttl));
        answer.unwrap_or_else(|kind| Renew::Refused(store_error(kind, Verb::Renew, &claim.name)))
    }

    pub(super) fn release(&mut self, now: Moment, claim: &Claim, options: &ReleaseOptions) -> Release {
        let answer = self.apply(now, self.lease.release(self.liveness(now), claim, options));
        answer.unwrap_or_else(|kind| Release::Refused(store_error(kind, Verb::Release, &claim.name)))
    }

    /// Handles the crash of a replica's process. Returns whether that ended its hold on the lease, which
    /// happens only if it asked for a crash witness, the means by which a store detects the crash.
    pub(super) fn crash(&mut self, now: Moment, replica: &ReplicaId) -> bool {
        let is_witnessed =
            self.lease.holder().is_some_and(|holder| holder.crash_witness && holder.replica == *replica);
        let ends_claim = is_witnessed && self.liveness(now).is_live();
        self.is_orphaned |= ends_claim;
        ends_claim
    }

    /// Returns the lease as a client would see it at `now`.
    pub(super) fn record(&self, now: Moment, name: &LeaseName) -> LeaseRecord {
        self.lease.shown(name, self.liveness(now), None)
    }
}

fn store_error(kind: StoreErrorKind, verb: Verb, name: &LeaseName) -> StoreError {
    StoreError::new(kind, verb, "simulation:").on(name)
}
