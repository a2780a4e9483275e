//! Releases *claims*, the store's records of this node's leases, whose ttl has passed during an outage of the
//! store.
//!
//! Such a claim may still be live: only the store's clock decides expiry, and etcd restarts the ttl of each
//! lease when it comes back.

use crate::client::handle::StoreHandle;
use std::{ops::ControlFlow, time::Duration};
use tokio::sync::{Semaphore, watch};

/// How many claims are remembered. Further ones are left to expire.
const MAX_CLAIMS: usize = 4096;
/// How many claims are released at once. The limit keeps them from delaying elections when the store returns.
const MAX_IN_FLIGHT: usize = 16;
/// The initial backoff. It can be long, because pauses are cut short once the store answers any task of the
/// node.
const FIRST_PAUSE: Duration = Duration::from_secs(30);
const MAX_PAUSE: Duration = Duration::from_mins(5);

/// Limits the number of leftover claims, and of their concurrent requests.
pub(super) struct Leftovers {
    claim_slots: Semaphore,
    in_flight: Semaphore,
}

impl Leftovers {
    pub(super) fn new() -> Self {
        Self { claim_slots: Semaphore::new(MAX_CLAIMS), in_flight: Semaphore::new(MAX_IN_FLIGHT) }
    }

    /// Calls `release` with backoff until it returns `Break`, or the node shuts down. Does nothing if
    /// [`MAX_CLAIMS`] are being retried already.
    pub(super) async fn repeat<F: Future<Output = ControlFlow<()>>>(
        &self,
        store: &StoreHandle,
        mut is_closing: watch::Receiver<bool>,
        release: impl Fn() -> F,
    ) {
        let Ok(_slot) = self.claim_slots.try_acquire() else { return };
        let retry_loop = async {
            let mut pauses = store.pauses(FIRST_PAUSE, MAX_PAUSE);
            loop {
                pauses.pause().await;
                let _permit = self.in_flight.acquire().await;
                if release().await.is_break() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            _ = is_closing.wait_for(|is_closing| *is_closing) => {}
            () = retry_loop => {}
        }
    }
}
