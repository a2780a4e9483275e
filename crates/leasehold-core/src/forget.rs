//! Asks the store to forget a name after its use. For the crates of leasehold; not part of the public API.
//!
//! The time travels beside an [`AcquireRequest`](crate::AcquireRequest) as a task-local, because that struct
//! can get no further field. It so also passes through a user's wrapper around the store.

use std::time::Duration;

/// The shortest time that a node accepts. The store needs half of it to announce a new floor.
pub const MIN_TIME: Duration = Duration::from_secs(30);

/// So many names that stay for ever are worth a warning.
pub const MANY_NAMES: usize = 10_000;

tokio::task_local! {
    static TIME: Option<Duration>;
}

/// Runs `requests`. The store forgets each lease whose term they begin, once it has been unused for `time`.
pub fn after<F: Future>(time: Option<Duration>, requests: F) -> impl Future<Output = F::Output> {
    TIME.scope(time, requests)
}

/// Returns the time that the caller runs with; see [`after`].
#[must_use]
pub fn time() -> Option<Duration> {
    TIME.try_with(|time| *time).ok().flatten()
}
