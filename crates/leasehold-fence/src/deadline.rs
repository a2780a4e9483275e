//! Limits a write to the time for which its writer's lease can be trusted.

use leasehold_core::{FencedError, Grant, Writer};
use std::time::Duration;
use tokio::time::timeout;

/// The error of a write that got no answer while the lease could be trusted.
#[derive(Debug, thiserror::Error)]
#[error("no answer came within {0:?}, the time for which the lease was certainly held")]
struct WriteTimedOut(Duration);

/// Waits for `write` for as long as the writer's time limit, which each renewal of its lease prolongs. After
/// a timeout, the outcome is unknown: the write may still arrive, and is then checked like any other.
///
/// The future does not borrow the writer, because that of a `tower` service cannot.
pub(crate) fn within<T, E, F>(
    writer: &dyn Writer,
    write: F,
) -> impl Future<Output = Result<T, E>> + use<T, E, F>
where
    E: From<FencedError>,
    F: Future<Output = Result<T, E>>,
{
    let grant = writer.live_grant().cloned();
    let mut trusted_until = grant.as_ref().map(Grant::trusted_until);
    // The caller may have sent the write already, so a term that has just ended does not give `Lost`.
    let limit = writer.present().map_or(Some(Duration::ZERO), |(_, limit)| limit);
    let mut write = Box::pin(write);
    async move {
        let Some(mut limit) = limit else { return write.await };
        let mut waited = Duration::ZERO;
        loop {
            if let Ok(result) = timeout(limit, &mut write).await {
                return result;
            }
            waited += limit;
            match &grant {
                Some(grant) if Some(grant.trusted_until()) > trusted_until => {
                    trusted_until = Some(grant.trusted_until());
                    limit = grant.remaining();
                }
                _ => return Err(FencedError::unknown(WriteTimedOut(waited)).into()),
            }
        }
    }
}
