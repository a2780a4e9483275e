//! Answers and records for a campaign.

use leasehold_core::{
    Acquire, AttemptId, Claim, Fence, Granted, Held, LeaseName, LeaseRecord, LeaseState, Predecessor,
    ReplicaId, StoreError, StoreErrorKind, Verb, campaign::Event,
};
use std::time::Duration;

pub(super) const MS: Duration = Duration::from_millis(1);
pub(super) const ME: &str = "me";
pub(super) const OTHER: &str = "other";

pub(super) fn replica(name: &str) -> ReplicaId {
    ReplicaId::new(name).expect("a valid name")
}

pub(super) fn claim(by: &str, fence: Fence) -> Claim {
    let name = LeaseName::new("lease").expect("a valid name");
    Claim { name, replica: replica(by), attempt: AttemptId::from_bytes([1; 16]), fence }
}

pub(super) fn granted(fence: Fence, remaining: Duration) -> Acquire {
    let predecessor = Predecessor::None;
    Acquire::Granted(Granted { claim: claim(ME, fence), remaining, predecessor, inherited: None })
}

pub(super) fn held(fence: Fence, remaining: Duration, reserved: bool) -> Acquire {
    Acquire::Held(Held { by: replica(OTHER), fence, remaining, reserved })
}

pub(super) fn holding(by: &str, fence: Fence, remaining: Duration) -> LeaseState {
    LeaseState::Held { claim: claim(by, fence), remaining, held_for: Duration::MAX, crash_witness: true }
}

pub(super) fn record(state: LeaseState, counter: Option<Fence>) -> LeaseRecord {
    LeaseRecord { counter, state, ..LeaseRecord::unknown(claim(ME, Fence::FIRST).name) }
}

/// Answers to a request that help nobody.
pub(super) fn useless_answer(which: u8) -> Acquire {
    let error = |kind| StoreError::new(kind, Verb::Acquire, "memory:");
    match which {
        0 => Acquire::Refused(error(StoreErrorKind::Unreachable)),
        1 => Acquire::Refused(error(StoreErrorKind::Full)),
        2 => Acquire::Unknown(error(StoreErrorKind::TimedOut(MS))),
        3 => held(Fence::FIRST, Duration::ZERO, false),
        4 => held(Fence::FIRST, MS * 2000, false),
        _ => granted(Fence::FIRST, Duration::ZERO),
    }
}

/// Records that help nobody.
pub(super) fn useless_record(which: u8) -> Event {
    let state = match which {
        0 => {
            return Event::ReadFailed(StoreError::new(StoreErrorKind::Unreachable, Verb::Inspect, "memory:"));
        }
        1 => holding(OTHER, Fence::FIRST, Duration::ZERO),
        2 => holding(OTHER, Fence::FIRST, MS * 2000),
        3 => LeaseState::Reserved { successor: replica(ME), remaining: Duration::ZERO },
        _ => LeaseState::Vacant,
    };
    Event::Observed(record(state, Some(Fence::FIRST)))
}
