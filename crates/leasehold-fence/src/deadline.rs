//! Limits a write to the time for which its writer's lease can be trusted.

use leasehold_core::FencedError;
use std::time::Duration;

/// The lease may be over, and no answer has arrived.
#[derive(Debug, thiserror::Error)]
#[error("no answer came within {0:?}, the time for which the lease was certainly held")]
struct Late(Duration);

/// Waits for the answer to a write, for as long as its writer's lease can be trusted, if that is known. The
/// write may still be carried out later; then the fence decides.
pub(crate) async fn within<T, E: From<FencedError>>(
    trusted_for: Option<Duration>,
    write: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let Some(trusted_for) = trusted_for else { return write.await };
    let answered = tokio::time::timeout(trusted_for, write).await;
    answered.unwrap_or_else(|_| Err(FencedError::unknown(Late(trusted_for)).into()))
}
