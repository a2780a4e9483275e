//! Marks the requests of a holder's renewal.
//!
//! Other callers wait for one answer, and need a short limit to get past a dead connection. A holder sends
//! its next attempt beside a late one, and can use either answer until its trust ends. The mark belongs to
//! the task, because a sharer renews by ordinary reads and writes, and a store may be wrapped by its user.

tokio::task_local! {
    static IS_RENEWAL: bool;
}

/// Runs the renewal of a caller that sends further attempts by itself.
pub fn as_renewal<F: Future>(renewal: F) -> impl Future<Output = F::Output> {
    IS_RENEWAL.scope(true, renewal)
}

/// Whether the caller runs within [`as_renewal`].
#[must_use]
pub fn is_renewal() -> bool {
    IS_RENEWAL.try_with(|is_renewal| *is_renewal).unwrap_or(false)
}

/// Passes the caller's mark on to a task that sends its requests.
pub fn inherit_renewal<F: Future>(task: F) -> impl Future<Output = F::Output> {
    IS_RENEWAL.scope(is_renewal(), task)
}
