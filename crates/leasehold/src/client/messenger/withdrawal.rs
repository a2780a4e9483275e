//! Removes an entry from a roster. That is repeated, because the entry of a writer keeps sharers out.

use crate::{client::handle::StoreHandle, observe::telemetry};
use leasehold_core::{Candidacy, Retry};
use std::{ops::ControlFlow, time::Duration};
use tokio::{sync::watch, time::timeout};

const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

pub(super) struct Withdrawal {
    pub(super) candidacy: Candidacy,
    /// After this time, the entry has expired.
    pub(super) ttl: Duration,
}

impl Withdrawal {
    /// A shutdown waits only for the first request.
    pub(super) async fn run(self, store: StoreHandle, mut is_closing: watch::Receiver<bool>) {
        if self.send(&store).await.is_break() {
            return;
        }
        let repeat = async {
            let mut pauses = store.pauses(FIRST_PAUSE, LONGEST_PAUSE);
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
            _ = timeout(self.ttl, repeat) => {}
        }
    }

    /// Breaks unless a repetition can help.
    async fn send(&self, store: &StoreHandle) -> ControlFlow<()> {
        let Err(error) = store.withdraw(&self.candidacy).await else { return ControlFlow::Break(()) };
        telemetry::roster_request_failed(&self.candidacy.name, &error);
        if error.retry() == Retry::Soon { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }
}
