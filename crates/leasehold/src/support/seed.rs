//! Random seeds for jitter, so that replicas that failed together do not retry together.

use leasehold_core::AttemptId;

/// A number made from the end of an id, because related ids have the same beginning.
pub(crate) fn of(id: AttemptId) -> u64 {
    u64::from_le_bytes(std::array::from_fn(|at| id.as_bytes()[8 + at]))
}

/// A new random number.
pub(crate) fn fresh() -> u64 {
    of(AttemptId::random())
}
