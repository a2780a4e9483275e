//! Building blocks for drivers that talk to a server: time limits, batches, hedged requests, dialling,
//! connection pools, DNS lookups, and credentials.
//!
//! Not part of the stable API.

mod batch;
mod credentials;
mod dial;
mod dialer;
mod hedge;
mod limits;
mod pool;
mod renewal;
#[cfg(test)]
mod tests;

pub use super::lookup::{SlowLookup, lookup, slow_lookup};
pub use batch::{Batch, Batcher, Caller};
pub use credentials::{Credentials, LOGIN};
pub use dialer::Dialer;
pub use hedge::{either_ok, first_ok};
pub use limits::Limits;
pub use pool::{Pool, Reply, is_refusal};
pub use renewal::{as_renewal, inherit_renewal, is_renewal};

use crate::{AttemptId, backoff::Backoff};
use std::time::Duration;

/// Creates a back-off that grows from `base` to `cap`. Its jitter is randomly seeded, so that processes do
/// not retry in lockstep.
#[must_use]
pub fn backoff(base: Duration, cap: Duration) -> Backoff {
    let mut seed = [0; size_of::<u64>()];
    seed.copy_from_slice(&AttemptId::random().as_bytes()[..size_of::<u64>()]);
    // The process id would be a poor seed, because it is the same in every container.
    Backoff::new(base, cap, u64::from_ne_bytes(seed))
}
