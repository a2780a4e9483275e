//! Removes an entry from a *roster*, the store's list of waiters for a lease. Failures are retried, because
//! the stale entry of an exclusive waiter would block callers that want shared access.

use crate::{client::handle::StoreHandle, observe::telemetry};
use leasehold_core::{Candidacy, Retry};
use std::{ops::ControlFlow, time::Duration};
use tokio::{sync::watch, time::timeout};

const FIRST_PAUSE: Duration = Duration::from_millis(500);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// A pending removal of a roster entry.
pub(super) struct Withdrawal {
    pub(super) candidacy: Candidacy,
    /// The ttl of the entry, after which retries are pointless.
    pub(super) ttl: Duration,
}

impl Withdrawal {
    /// Withdraws the entry, and retries until it has expired. A shutdown waits only for the first request.
    pub(super) async fn run(self, store: StoreHandle, mut is_closing: watch::Receiver<bool>) {
        if self.send(&store).await.is_break() {
            return;
        }
        let retry_loop = async {
            let mut pauses = store.pauses(FIRST_PAUSE, MAX_PAUSE);
            loop {
                pauses.pause().await;
                if self.send(&store).await.is_break() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            _ = is_closing.wait_for(|is_closing| *is_closing) => {}
            _ = timeout(self.ttl, retry_loop) => {}
        }
    }

    /// Sends one request. Returns `Continue` if it failed and a retry may help.
    async fn send(&self, store: &StoreHandle) -> ControlFlow<()> {
        let Err(error) = store.withdraw(&self.candidacy).await else { return ControlFlow::Break(()) };
        telemetry::roster_request_failed(&self.candidacy.name, &error);
        if error.retry() == Retry::Soon { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }
}
