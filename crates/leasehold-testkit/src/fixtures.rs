//! Shorthands for values that a test knows to be valid. Used by the conformance suite and
//! [`steps`](crate::steps).

use leasehold_core::{Acquire, Granted, LeaseName, ReplicaId};

/// Parses a lease name, and panics if it is invalid.
#[must_use]
pub fn lease(name: &str) -> LeaseName {
    LeaseName::new(name).expect("a valid lease name")
}

/// Parses a replica id, and panics if it is invalid.
#[must_use]
pub fn replica(id: &str) -> ReplicaId {
    ReplicaId::new(id).expect("a valid replica id")
}

/// Returns the grant of a successful acquire, and panics unless `answer` is [`Acquire::Granted`].
#[track_caller]
pub fn won(answer: Acquire) -> Granted {
    match answer {
        Acquire::Granted(granted) => granted,
        other => panic!("expected a grant, got {other:?}"),
    }
}
