//! Limits a write to the time for which its writer's lease can be trusted.

use leasehold_core::FencedError;
use std::time::Duration;

/// The error of a write that got no answer while the lease could be trusted.
#[derive(Debug, thiserror::Error)]
#[error("no answer came within {0:?}, the time for which the lease was certainly held")]
struct WriteTimedOut(Duration);

/// Waits for `write` to complete, with `trusted_for` as an optional timeout. After a timeout, the outcome
/// is unknown: the write may still arrive, and is then checked like any other.
pub(crate) async fn within<T, E: From<FencedError>>(
    trusted_for: Option<Duration>,
    write: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let Some(trusted_for) = trusted_for else { return write.await };
    let result = tokio::time::timeout(trusted_for, write).await;
    result.unwrap_or_else(|_| Err(FencedError::unknown(WriteTimedOut(trusted_for)).into()))
}
