//! Generates inputs for the state machines: pauses, and the answers and records of a store.

use crate::common::{ME, MS, granted, holding, record, replica};
use leasehold_core::{
    Acquire, Fence, Held, LeaseState, StoreError, StoreErrorKind, Verb, internal::campaign::Event,
};
use proptest::prelude::*;
use std::time::Duration;

pub(super) const OTHER: &str = "other";

/// How long until something happens.
#[derive(Debug, Clone)]
pub(super) enum Pause {
    /// Until the moment the machine asked for.
    Asked,
    For(Duration),
}

pub(super) fn pause() -> impl Strategy<Value = Pause> {
    prop_oneof![
        6 => Just(Pause::Asked),
        2 => Just(Pause::For(Duration::ZERO)),
        4 => (1..3000u32).prop_map(|n| Pause::For(MS * n)),
        1 => any::<u64>().prop_map(|n| Pause::For(Duration::from_nanos(n))),
    ]
}

pub(super) fn duration() -> impl Strategy<Value = Duration> {
    prop_oneof![
        4 => (0..4000u32).prop_map(|n| MS * n),
        1 => any::<u64>().prop_map(Duration::from_nanos),
        1 => Just(Duration::ZERO),
        1 => Just(Duration::MAX),
    ]
}

pub(super) fn held(fence: Fence, remaining: Duration, reserved: bool) -> Acquire {
    Acquire::Held(Held { by: replica(OTHER), fence, remaining, reserved })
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
