//! Values that many tests need.

use leasehold_core::{
    Acquire, AcquireRequest, AttemptId, Claim, Fence, Granted, LeaseName, LeaseRecord, LeaseState, Moment,
    Predecessor, ReplicaId, TraceContext,
};
use std::time::Duration;

pub(crate) const MS: Duration = Duration::from_millis(1);
pub(crate) const ME: &str = "me";

pub(crate) fn at(ms: u64) -> Moment {
    Moment::from_nanos(ms * 1_000_000)
}

pub(crate) fn replica(name: &str) -> ReplicaId {
    ReplicaId::new(name).expect("a valid name")
}

pub(crate) fn lease() -> LeaseName {
    LeaseName::new("lease").expect("a valid name")
}

pub(crate) fn fence(number: u64) -> Fence {
    Fence::new(number).expect("a valid fence")
}

/// A new attempt.
pub(crate) fn request(by: &str, ttl: Duration) -> AcquireRequest {
    let (attempt, trace) = (AttemptId::random(), TraceContext::NONE);
    AcquireRequest {
        name: lease(),
        replica: replica(by),
        attempt,
        ttl,
        floor: None,
        crash_witness: false,
        trace,
    }
}

pub(crate) fn claim(by: &str, fence: Fence) -> Claim {
    Claim { name: lease(), replica: replica(by), attempt: AttemptId::from_bytes([1; 16]), fence }
}

pub(crate) fn granted(fence: Fence, remaining: Duration) -> Acquire {
    let predecessor = Predecessor::None;
    Acquire::Granted(Granted { claim: claim(ME, fence), remaining, predecessor, inherited: None })
}

pub(crate) fn holding(by: &str, fence: Fence, remaining: Duration) -> LeaseState {
    LeaseState::Held { claim: claim(by, fence), remaining, held_for: Duration::MAX, crash_witness: true }
}

pub(crate) fn record(state: LeaseState, counter: Option<Fence>) -> LeaseRecord {
    LeaseRecord { counter, state, ..LeaseRecord::unknown(lease()) }
}
