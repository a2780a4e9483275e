//! The messages to the actor of a group.

use crate::{election::Position, stopped::Stopped};
use leasehold_core::{Candidacy, LeaseName, LeaseRecord, ReplicaId};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

pub(super) enum GroupMsg {
    Roster(Vec<Candidacy>),
    Observed(Box<LeaseRecord>),
    /// The digests of the members; `None` if they could not be read.
    Digests(Option<Vec<Candidacy>>),
    /// Shards that were read, each with its record unless that failed.
    Read(Vec<(LeaseName, Option<LeaseRecord>)>),
    Leases(BTreeSet<LeaseName>),
    Candidate(LeaseName, Box<News>),
    Weight(u16),
    /// The store has another layout, for this reason.
    Replaced(String),
    /// Who has the lease of the group's name.
    Holder(Holder),
    GuardStopped,
    Steer,
    Stop(Duration),
}

#[cfg(feature = "cluster")]
impl ractor::Message for GroupMsg {}

/// What a shard's candidate reports.
pub(super) enum News {
    Position(Position),
    /// A move has ended; with the reason if it failed.
    Moved(Result<(), String>),
    Stopped(Stopped),
}

/// Who has the lease of the group's name.
pub(super) enum Holder {
    /// A member has it until this time at least.
    Member(Instant),
    /// A replica that is no member.
    Stranger(ReplicaId),
    Nobody,
}
