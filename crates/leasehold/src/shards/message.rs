//! The messages to the actor of a group.

use super::{loads::PublishedLoads, suspects::Suspects};
use crate::{
    election::{Position, WarmUpProgress},
    handoff::{Ending, HandOffError},
    stop_plan::StopPlan,
    stopped::Stopped,
    term::Term,
};
use leasehold_core::{Candidacy, LeaseName, LeaseRecord, ReplicaId, StoreError};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::Instant;

pub(super) enum GroupMsg {
    Roster(Vec<Candidacy>),
    Observed(Box<LeaseRecord>),
    /// The digests of the members; `None` if they could not be read.
    Digests(Option<Vec<Candidacy>>),
    /// Shards that were read, each with its record unless that failed.
    Read(Vec<(LeaseName, Option<LeaseRecord>)>),
    /// The answer to a read that has `begun` at that time.
    Loads {
        loads: Arc<PublishedLoads>,
        begun: Instant,
    },
    /// The same for the suspects; `None` if they could not be read.
    Suspects {
        read: Option<Arc<Suspects>>,
        begun: Instant,
    },
    /// Another member is about to hand these shards to this one.
    Invited(Vec<LeaseName>),
    Leases(BTreeSet<LeaseName>),
    /// The election of this shard is about to ask this member.
    Invite(LeaseName, ReplicaId),
    SendInvitations,
    Shard(LeaseName, Box<News>),
    WarmUp(LeaseName, WarmUpProgress),
    Weight(u16),
    /// The store has another layout, for this reason.
    Replaced(String),
    Seat(Box<SeatNews>),
    Steer,
    Leave(Box<StopPlan>),
}

#[cfg(feature = "cluster")]
impl ractor::Message for GroupMsg {}

/// What the hold of the lease of the group's name reports.
pub(super) enum SeatNews {
    Taken(Term),
    /// The shards have this time to end.
    Ending(Duration),
    /// The store can never be used as it is.
    Refused(StoreError),
    Left(Stopped),
}

/// What a shard's election reports.
pub(super) enum News {
    Position(Position),
    /// A move has ended.
    Moved(Result<(), MoveError>),
    Stopped(Stopped),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum MoveError {
    #[error(transparent)]
    NotBegun(#[from] HandOffError),
    #[error("it should go to {to}, but {ending}")]
    Failed { to: ReplicaId, ending: Ending, took: Duration },
}
