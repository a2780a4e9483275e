//! The values that the tests give to arbiters. Nodes, waiters and terms are small numbers, and times are
//! milliseconds.

use crate::node::queue::{
    arbiter::Config,
    choice::{Access, Demand},
    id::QueueId,
    seats::Join,
};
use leasehold_core::{
    AttemptId, Candidacy, Claim, Ended, Fence, Granted, LeaseName, LeaseRecord, LeaseState, Moment,
    Predecessor, ReplicaId, Timing, WorkEnd,
};
use std::time::Duration;

pub(super) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(super) fn at(millis: u64) -> Moment {
    Moment::from_nanos(millis * 1_000_000)
}

pub(super) fn fence(term: u64) -> Fence {
    Fence::new(term).unwrap()
}

pub(super) fn replica(node: usize) -> ReplicaId {
    format!("node-{node}").as_str().try_into().unwrap()
}

pub(super) fn id(node: usize, waiter: usize) -> AttemptId {
    AttemptId::from_bytes((((node as u128) << 96) | ((waiter as u128) << 64)).to_be_bytes())
}

pub(super) fn config(node: usize, places: usize) -> Config {
    Config { id: QueueId::of(id(node, 0)), replica: replica(node), places, stride: ms(10) }
}

pub(super) fn demand(access: Access, priority: i32) -> Demand {
    Demand {
        access,
        priority,
        timing: Timing::new(ms(900)).unwrap(),
        crash_witness: false,
        forget_after: None,
        wait: Duration::MAX,
        progress_timeout: ms(2_000),
    }
}

/// A join with a timing of its own, so that no other sharer attaches.
pub(super) fn lone_join(now: Moment, term: u64, ttl: Duration) -> Join {
    let claim = Claim { name: name(), replica: replica(0), attempt: id(0, 0), fence: fence(term) };
    let granted = Granted { claim, remaining: ttl, predecessor: Predecessor::None, inherited: None };
    Join { sent: now, timing: Timing::new(ttl).unwrap(), granted }
}

fn name() -> LeaseName {
    LeaseName::new("lease").unwrap()
}

pub(super) fn entry(node: usize, waiter: usize) -> Candidacy {
    Candidacy { name: name(), replica: replica(node), id: id(node, waiter), priority: 0 }
}

pub(super) fn extension(node: usize, window: Duration) -> Candidacy {
    let id = QueueId::of(id(node, 0)).extension(id(0, 0), window);
    Candidacy { id, priority: i32::MIN, ..entry(node, 0) }
}

/// The record after this term. Zero stands for none.
pub(super) fn vacant(term: u64) -> LeaseRecord {
    let counter = (term > 0).then(|| fence(term));
    LeaseRecord { name: name(), counter, state: LeaseState::Vacant, predecessor: Predecessor::None }
}

pub(super) fn released(term: u64, replica: ReplicaId) -> LeaseRecord {
    let ended = Ended::new(fence(term), replica, WorkEnd::Finished);
    LeaseRecord { predecessor: Predecessor::Released(ended), ..vacant(term) }
}

pub(super) fn held(term: u64, by: &Candidacy, remaining: Duration) -> LeaseRecord {
    let claim = Claim { name: name(), replica: by.replica.clone(), attempt: by.id, fence: fence(term) };
    let state = LeaseState::Held { claim, remaining, held_for: Duration::ZERO, crash_witness: false };
    LeaseRecord { state, ..vacant(term) }
}

pub(super) fn sharer(node: usize, waiter: usize) -> Candidacy {
    Candidacy { id: id(node, waiter).into_shared(), ..entry(node, waiter) }
}

/// The record of a term that this sharer has begun.
pub(super) fn shared(term: u64, first: &Candidacy, remaining: Duration) -> LeaseRecord {
    held(term, &Candidacy { replica: ReplicaId::shared(), ..first.clone() }, remaining)
}
