//! The steps of a handoff, for observers.

use super::{Ending, To};
use crate::ReplicaId;
use std::sync::Arc;

/// One step of a handoff, as events and spans show it.
///
/// The successor reports `WarmingUp`, `WarmedUp`, `Declining`, `StoodDown` and `Assumed`. The leader reports
/// the other steps.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Step {
    /// The handoff was requested.
    Asked(To),
    /// The leader proposed to this candidate that it take over.
    Proposed(ReplicaId),
    /// The candidate declined, withdrew, or failed to start its worker, for this reason.
    Declined(ReplicaId, Arc<str>),
    /// The candidate did not answer in time, so the next one gets a proposal as well.
    Silent(ReplicaId),
    /// The candidate is ready.
    Ready(ReplicaId),
    /// The worker was asked to finish.
    Quiescing,
    /// The worker was asked to continue, because the chosen successor has withdrawn.
    Resuming,
    /// The worker has been joined.
    Joined,
    /// The lease was released, in favour of this replica if there is one.
    Released(Option<ReplicaId>),
    /// The handoff has ended.
    Ended(Ending),

    /// The successor is warming up, at the request of the given leader.
    WarmingUp(ReplicaId),
    /// The successor has warmed up, and has told the given leader so.
    WarmedUp(ReplicaId),
    /// The successor has told the given leader that it will not take over, and why.
    Declining(ReplicaId, Arc<str>),
    /// The successor has left the given leader's handoff without a takeover, and is an ordinary candidate
    /// again.
    StoodDown(ReplicaId),
    /// The successor's worker has started, and the given leader was told so.
    Assumed(ReplicaId),

    /// After the release, the leader has learned that this successor's worker is still starting. The
    /// successor repeats that message every 2 s.
    Starting(ReplicaId),
}

impl Step {
    /// Returns the step's name: `asked`, `proposed`, `declined`, `silent`, `ready`, `quiescing`, `resuming`,
    /// `joined`, `released`, `starting`; at the end `done`, `aborted` or `vacated`; for a successor
    /// `warming-up`, `warmed-up`, `declining`, `stood-down`, `assumed`.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Asked(_) => "asked",
            Self::Proposed(_) => "proposed",
            Self::Declined(..) => "declined",
            Self::Silent(_) => "silent",
            Self::Ready(_) => "ready",
            Self::Quiescing => "quiescing",
            Self::Resuming => "resuming",
            Self::Joined => "joined",
            Self::Released(_) => "released",
            Self::Ended(ending) => ending.as_str(),
            Self::WarmingUp(_) => "warming-up",
            Self::WarmedUp(_) => "warmed-up",
            Self::Declining(..) => "declining",
            Self::StoodDown(_) => "stood-down",
            Self::Assumed(_) => "assumed",
            Self::Starting(_) => "starting",
        }
    }

    /// Returns the other replica of the step, if it has one: the successor for a leader's step, the leader
    /// for a successor's step.
    #[must_use]
    pub const fn partner(&self) -> Option<&ReplicaId> {
        match self {
            Self::Asked(To::Replica(replica))
            | Self::Proposed(replica)
            | Self::Declined(replica, _)
            | Self::Silent(replica)
            | Self::Ready(replica)
            | Self::Released(Some(replica))
            | Self::Ended(Ending::Done { to: replica, .. })
            | Self::WarmingUp(replica)
            | Self::WarmedUp(replica)
            | Self::Declining(replica, _)
            | Self::StoodDown(replica)
            | Self::Starting(replica)
            | Self::Assumed(replica) => Some(replica),
            Self::Asked(To::Anyone)
            | Self::Quiescing
            | Self::Resuming
            | Self::Joined
            | Self::Released(None)
            | Self::Ended(_) => None,
        }
    }

    /// Returns details in readable form: why a candidate declined, or why the handoff did not succeed.
    #[must_use]
    pub fn why(&self) -> Option<String> {
        match self {
            Self::Declined(_, why) | Self::Declining(_, why) => Some(why.to_string()),
            Self::Ended(Ending::Aborted(why)) => Some(why.to_string()),
            Self::Ended(Ending::Released(why)) => Some(why.to_string()),
            _ => None,
        }
    }
}
