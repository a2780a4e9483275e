//! Tells the store that a request is for a place of a semaphore. For the crates of leasehold; not part of the
//! public API.
//!
//! The name of a place does not show that, because a plain lock may have the same name. So the semaphore's limit
//! travels beside the request as a task-local, as in [`forget`](crate::forget).

use crate::{LeaseName, NameError};
use std::num::NonZeroU16;

const PLACE: &str = "/place/";

tokio::task_local! {
    static LIMIT: Option<NonZeroU16>;
}

/// Runs `requests`. With a `limit`, they ask for places of a semaphore that has so many.
pub fn with_limit<F: Future>(limit: Option<NonZeroU16>, requests: F) -> impl Future<Output = F::Output> {
    LIMIT.scope(limit, requests)
}

/// Returns the limit that the caller runs with; see [`with_limit`].
pub(crate) fn limit() -> Option<NonZeroU16> {
    LIMIT.try_with(|limit| *limit).ok().flatten()
}

/// Returns the lease of the place with the zero-based `index`.
///
/// # Errors
/// If that name is too long.
pub fn place(semaphore: &LeaseName, index: u32) -> Result<LeaseName, NameError> {
    LeaseName::new(format!("{}{PLACE}{index}", semaphore.as_str()))
}

/// Returns the semaphore and the index of a lease that is named like a place.
#[must_use]
pub fn split(place: &str) -> Option<(LeaseName, u32)> {
    let (semaphore, index) = place.rsplit_once(PLACE)?;
    Some((LeaseName::new(semaphore).ok()?, index.parse().ok()?))
}
