//! What the drivers of servers share: time limits, batches, hedged requests, pools of connections, and credentials.
//!
//! Not part of the stable API.

mod batch;
mod credentials;
mod hedge;
mod limits;
mod pool;
#[cfg(test)]
mod tests;

pub use batch::{Batch, Batcher, Caller};
pub use credentials::{Credentials, LOGIN};
pub use hedge::first_ok;
pub use limits::Limits;
pub use pool::{Pool, Reply, is_refusal};

use crate::{AttemptId, backoff::Backoff};
use std::time::Duration;

/// Pauses that differ between processes.
#[must_use]
pub fn backoff(base: Duration, cap: Duration) -> Backoff {
    let [a, b, c, d, e, f, g, h, ..] = *AttemptId::random().as_bytes();
    // Not from the process id, which is the same in every container.
    Backoff::new(base, cap, u64::from_ne_bytes([a, b, c, d, e, f, g, h]))
}
