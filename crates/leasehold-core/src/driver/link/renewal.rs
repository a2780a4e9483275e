//! A task-local flag that marks requests as part of a renewal, which gives them a longer timeout.
//!
//! Most callers wait for a single answer, and need a short timeout to get past a dead connection. The holder
//! of a lease instead sends its next renewal while a late one is still in flight, and can use either answer
//! for as long as the lease is valid. A short timeout would only discard a useful answer.
//!
//! A driver cannot recognize a renewal by its requests, because a shared lease is renewed by ordinary reads
//! and writes. A task-local reaches the driver even through a user's wrapper around the store.

tokio::task_local! {
    static IS_RENEWAL: bool;
}

/// Runs a future with the flag set. Because the timeout is longer, the caller must start its next attempt
/// without waiting for this one to fail.
pub fn as_renewal<F: Future>(renewal: F) -> impl Future<Output = F::Output> {
    IS_RENEWAL.scope(true, renewal)
}

/// Returns whether the caller runs within [`as_renewal`].
#[must_use]
pub fn is_renewal() -> bool {
    IS_RENEWAL.try_with(|is_renewal| *is_renewal).unwrap_or(false)
}

/// Wraps `task` so that it runs with the current value of the flag. Use this when spawning, because
/// task-locals are not inherited.
pub fn inherit_renewal<F: Future>(task: F) -> impl Future<Output = F::Output> {
    IS_RENEWAL.scope(is_renewal(), task)
}
