//! The outcome of a handoff, as its requester and observers see it.

use crate::{Fence, ReplicaId};
use std::fmt;

/// How a handoff ended. Each of its steps has a time limit, so every handoff ends.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Ending {
    /// The successor leads.
    Done {
        /// The successor.
        to: ReplicaId,
        /// The successor's fencing token, as reported by the successor or by the store.
        fence: Fence,
    },
    /// The old leader still leads, under the same fencing token, and its worker continues.
    Aborted(Kept),
    /// The old leader no longer leads, and the successor is not known to lead. Any candidate may lead as soon
    /// as the store grants the lease. This includes a lease that was lost or left to expire.
    Released(Vacated),
}

impl Ending {
    /// Returns the outcome's name: `done`, `aborted` or `vacated`.
    ///
    /// [`Released`](Self::Released) is called `vacated`, because outcomes are also reported as steps, among
    /// which `released` means [`Step::Released`](super::Step::Released).
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Done { .. } => "done",
            Self::Aborted(_) => "aborted",
            Self::Released(_) => "vacated",
        }
    }
}

/// Writes one sentence that says who leads now.
impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done { to, fence } => write!(f, "{to} leads now, under fence {fence}"),
            Self::Aborted(why) => write!(f, "the leader still leads: {why}"),
            Self::Released(why) => write!(f, "the leader no longer leads: {why}"),
        }
    }
}

/// The reason why a handoff was aborted, and the leader kept the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum Kept {
    /// The named replica is the leader itself.
    #[error("the requested replica is already the leader")]
    ToItself,
    /// The named replica is not a candidate.
    #[error(
        "the requested replica is not a candidate for this lease: choose one that `leasehold status` lists"
    )]
    NotACandidate,
    /// There is no other candidate.
    #[error("there is no other candidate for this lease: start one, then try again")]
    NoCandidates,
    /// No candidate was ready in time.
    #[error("no candidate was ready in time: allow more time, or check why the candidates do not answer")]
    NobodyReady,
    /// There was no time to ask a candidate.
    #[error("there was no time to ask a candidate: allow more time")]
    NoTime,
    /// The successor withdrew before the worker had ended, and the worker continues.
    #[error("the successor withdrew after reporting that it was ready")]
    Withdrawn,
    /// The leader still held a guard when the time was over.
    #[error("a guard is still held on the leader: allow more time than its round of work takes")]
    GuardHeld,
}

/// The reason why a handoff ended the old leader's term without a confirmed takeover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum Vacated {
    /// The lease was released to any candidate: none was ready, or the worker ended before one was.
    #[error("released to any candidate, because none was ready")]
    ToAnyone,
    /// The lease was reserved for the successor, which did not acquire it in time. Any candidate may acquire
    /// it now.
    #[error("released, but the successor did not acquire the lease in time; any candidate may lead now")]
    NotTaken,
    /// The lease was reserved for the successor, which withdrew. Any candidate may acquire it when the
    /// reservation ends.
    #[error("released, but the successor withdrew; any candidate may lead when its reservation ends")]
    Withdrawn,
    /// After the release, a candidate other than the successor acquired the lease.
    #[error("released, but a replica other than the successor leads now")]
    TakenByAnother,
    /// The lease was lost during the handoff. The store grants it to any candidate, as after every loss.
    #[error("the lease was lost during the handoff; any candidate may lead now")]
    Lost,
    /// The worker did not end, and a lease is never released while its worker runs. The lease expires within
    /// its ttl.
    #[error("the worker did not end, so the lease was not released; it expires within its ttl")]
    Overrun,
    /// The store did not confirm the release. Either it took effect, or the lease expires within its ttl.
    #[error("the store did not confirm the release; the lease expires within its ttl at the latest")]
    Unsettled,
    /// The successor acquired the lease, but its worker did not start. The successor releases the lease, and
    /// passes the old worker's [`Note`](crate::Note) on to the next leader.
    #[error("the successor acquired the lease, but its worker did not start; any candidate may lead now")]
    NotStarted,
    /// The successor acquired the lease, and stopped reporting while its worker was starting. It may have
    /// crashed.
    #[error("the successor went silent while its worker was starting; check which replica leads now")]
    Silent,
    /// The term has ended, but one of its guards is still held. The lease is renewed until that guard is
    /// dropped or its node ends.
    #[error("a guard is still held, so the lease is kept until that guard is dropped or its node ends")]
    GuardHeld,
}
