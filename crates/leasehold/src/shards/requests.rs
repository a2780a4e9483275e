//! Repeating the requests of a replica that joins a group.

use super::error::ShardsError;
use leasehold_core::StoreErrorKind;
use std::time::Duration;

/// Tries a step of joining three times. A store is busiest just when the replicas of a large group start.
pub(super) async fn with_retries<T, E, F>(step: impl Fn() -> F) -> Result<T, ShardsError>
where
    F: Future<Output = Result<T, E>>,
    E: Into<ShardsError>,
{
    use StoreErrorKind::{Locked, TimedOut, Unreachable};
    for pause in [250, 1_000] {
        match step().await.map_err(Into::into) {
            Err(ShardsError::Store(error))
                if matches!(error.kind(), Unreachable | TimedOut(_) | Locked(_)) => {}
            result => return result,
        }
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
    step().await.map_err(Into::into)
}
