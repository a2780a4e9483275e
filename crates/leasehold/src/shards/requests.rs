//! Single requests of a group to the store.

use super::error::ShardsError;
use crate::client::calls::ask_within;
use leasehold_core::{SharedStore, StoreError, StoreErrorKind, Verb};
use std::time::Duration;

pub(super) async fn ask<T, F>(
    store: &SharedStore,
    verb: Verb,
    call: impl FnOnce() -> F,
) -> Result<T, StoreError>
where
    F: Future<Output = Result<T, StoreError>>,
{
    ask_within(Duration::from_secs(30), &**store, verb, call).await
}

/// Tries a step of joining three times. A store is busiest just when the replicas of a large group start.
pub(super) async fn retried<T, E, F>(step: impl Fn() -> F) -> Result<T, ShardsError>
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
