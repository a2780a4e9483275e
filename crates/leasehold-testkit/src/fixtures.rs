//! Shorthands for values that a test knows to be valid. The conformance suite and [`steps`](crate::steps) share them.

use leasehold_core::{Acquire, Granted, LeaseName, ReplicaId};

/// A lease name that is known to be valid.
#[must_use]
pub fn lease(name: &str) -> LeaseName {
    LeaseName::new(name).expect("a valid lease name")
}

/// A replica id that is known to be valid.
#[must_use]
pub fn replica(id: &str) -> ReplicaId {
    ReplicaId::new(id).expect("a valid replica id")
}

/// The grant of an answer that must be one.
#[track_caller]
pub fn won(answer: Acquire) -> Granted {
    match answer {
        Acquire::Granted(granted) => granted,
        other => panic!("it was to be granted: {other:?}"),
    }
}
