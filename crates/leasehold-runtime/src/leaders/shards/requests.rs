//! Retries for the store requests that a replica makes while it joins a group.

use super::error::ShardsError;
use leasehold_core::StoreErrorKind;
use std::time::Duration;

/// The delay before each retry.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(1)];

const fn is_transient(kind: &StoreErrorKind) -> bool {
    matches!(kind, StoreErrorKind::Unreachable | StoreErrorKind::TimedOut(_) | StoreErrorKind::Locked(_))
}

/// Runs `operation`, and retries it up to twice after a transient store error. Such errors are most likely
/// when all replicas of a large group start at once.
pub(super) async fn with_retries<T, E, F>(operation: impl Fn() -> F) -> Result<T, ShardsError>
where
    F: Future<Output = Result<T, E>>,
    E: Into<ShardsError>,
{
    for delay in RETRY_DELAYS {
        match operation().await.map_err(Into::into) {
            Err(ShardsError::Store(error)) if is_transient(error.kind()) => {}
            result => return result,
        }
        tokio::time::sleep(delay).await;
    }
    operation().await.map_err(Into::into)
}
