//! Detects silent connections early enough to save a lease.
//!
//! To *doubt* a connection is to suspect that it is dead, and to send no new requests over it. The *patience*
//! is how long a request may go unanswered before that happens.

use std::{pin::pin, time::Duration};
use tokio::time::timeout;

/// A renewal that is unanswered after 1/8 of its ttl is retried over another connection.
const TTL_DIVISOR: u32 = 8;
/// The minimum patience. Even a healthy server may take this long.
const MIN_PATIENCE: Duration = Duration::from_millis(50);

/// Returns how long to wait for the answer to a renewal for `ttl` before the connection is suspected to be
/// dead. See [`or_doubt`].
#[must_use]
pub fn renewal_patience(ttl: Duration) -> Duration {
    (ttl / TTL_DIVISOR).max(MIN_PATIENCE)
}

/// Waits for the answer to a request, and calls `doubt` once that takes longer than `patience`. `doubt` must
/// make the next request use another connection. This request is not cancelled, because the server may only
/// be slow. If `patience` is `None`, `doubt` is never called.
///
/// A firewall that has dropped its state for a connection discards all packets on it, but lets new
/// connections through. The connection's own timeout would detect that too late to renew the lease.
pub async fn or_doubt<T>(
    patience: Option<Duration>,
    answer: impl Future<Output = T>,
    doubt: impl FnOnce(),
) -> T {
    let mut answer = pin!(answer);
    if let Some(patience) = patience {
        match timeout(patience, &mut answer).await {
            Ok(output) => return output,
            Err(_) => doubt(),
        }
    }
    answer.await
}
