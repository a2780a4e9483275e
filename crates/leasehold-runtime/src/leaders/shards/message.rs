//! The messages that the actor of a group receives from its handle, its background tasks and its elections.

use super::{loads::PublishedLoads, suspects::Suspects};
use crate::{
    handoff::{Ending, HandOffError},
    health::{NextSuccessor, member::WarmUpProgress},
    leaders::election::Position,
    node::stop_plan::StopPlan,
    term::{Term, stopped::Stopped},
};
use leasehold_core::{Candidacy, LeaseName, LeaseRecord, ReplicaId, StoreError};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::Instant;

/// A message to the actor of a group. `started_at` is always the time at which a read began.
pub(super) enum GroupMsg {
    /// The roster, the store's list of the group's members, was read.
    Roster(Vec<Candidacy>),
    /// The watch has reported the lease of a shard.
    WatchEvent(Box<LeaseRecord>),
    /// The checksums of the shards that each member holds; `None` if they could not be read.
    Digests(Option<Vec<Candidacy>>),
    /// The leases of these shards were read. A record is `None` if its read has failed.
    LeasesRead(Vec<(LeaseName, Option<LeaseRecord>)>),
    /// The published loads were read.
    Loads { loads: Arc<PublishedLoads>, started_at: Instant },
    /// The records of shards that may crash their holders were read. `read` is `None` if the request has
    /// failed.
    Suspects { read: Option<Arc<Suspects>>, started_at: Instant },
    /// Another member is about to hand these shards to this one.
    Invited(Vec<LeaseName>),
    /// The partitions have changed, and now have these leases.
    PartitionsChanged(BTreeSet<LeaseName>),
    /// The election of this shard is about to propose a handoff to this member.
    Invite(LeaseName, ReplicaId),
    /// This replica is unfit, and the candidates for this shard have not taken it.
    InviteNext(LeaseName, NextSuccessor),
    /// Send the invitations that have been queued.
    SendInvitations,
    /// The election of this shard has reported an event.
    Shard(LeaseName, Box<ShardEvent>),
    /// A warm-up for this shard has begun or ended on this replica.
    WarmUp(LeaseName, WarmUpProgress),
    /// The user has changed this replica's weight.
    Weight(u16),
    /// Another layout has replaced this replica's in the store. The text describes the mismatch.
    LayoutReplaced(String),
    /// The lease with the group's name is used for the first time, so the shards now need a hold of it.
    NameUsed(Box<LeaseRecord>),
    /// The group replaces a plain lease, and this replica's shared hold of that lease has changed state.
    GroupHold(Box<GroupHoldEvent>),
    /// Update the plan, and act on it.
    Reconcile,
    /// Hand all shards over, and leave the group.
    Leave(Box<StopPlan>),
}

#[cfg(feature = "cluster")]
impl ractor::Message for GroupMsg {}

/// An event of this replica's [`GroupHold`](super::seat::GroupHold).
pub(super) enum GroupHoldEvent {
    /// The lease is held, so shards may start under this term.
    Taken(Term),
    /// The hold is ending, and the shards have this much time to stop.
    Ending(Duration),
    /// The store has refused the lease with a permanent error.
    Refused(StoreError),
    /// The hold, or the wait for it, has ended.
    Left(Stopped),
}

/// An event of one shard's election.
pub(super) enum ShardEvent {
    /// The election has a new state, such as leading.
    Position(Position),
    /// A move has ended.
    MoveEnded(Result<(), MoveError>),
    /// The election has ended. This is its last event.
    Stopped(Stopped),
}

/// Why a shard was not handed over.
#[derive(Debug, thiserror::Error)]
pub(super) enum MoveError {
    /// The election has refused to start the handoff.
    #[error(transparent)]
    NotBegun(#[from] HandOffError),
    /// The handoff has started, but did not complete.
    #[error("it should go to {to}, but {ending}")]
    Failed { to: ReplicaId, ending: Ending, took: Duration },
}
