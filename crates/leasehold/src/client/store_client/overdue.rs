//! Retries in the background the releases that the store did not confirm within the caller's timeout, so that
//! other replicas need not wait for the ttl after a short outage.
//!
//! A retry is safe, because a release names the exact *claim* that it ends: the store's record of one grant
//! to this replica. So a repeated or late release does not affect a later holder.

#[cfg(test)]
mod tests;

use super::settle::resolve_lost_release;
use crate::{
    client::handle::StoreHandle,
    observe::{
        event::{Events, Happening},
        telemetry,
    },
    support::seed,
};
use leasehold_core::{Claim, Fence, Release, ReleaseOptions, Retry, StoreError, backoff::Backoff};
use std::{ops::ControlFlow, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// The first pause between retries. The pauses grow, so that the releases of many leases do not overload a
/// failing store.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// The longest pause between retries.
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// A release that was not confirmed.
pub(super) struct OverdueRelease {
    pub(super) claim: Claim,
    pub(super) options: ReleaseOptions,
    /// A fencing token to which the release raises the store's counter, if any.
    pub(super) floor: Option<Fence>,
    /// The error of the latest try, which decides whether and when to retry.
    pub(super) error: StoreError,
    /// When the claim should have expired, because it is no longer renewed.
    pub(super) until: Instant,
}

/// Why [`OverdueRelease::settle`] has stopped retrying.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OverdueOutcome {
    /// The store confirmed that the claim is over.
    Over,
    /// Unconfirmed, but the claim should have expired by now.
    Expired,
    /// The store client is closing, and a retry would not help.
    GivenUp,
}

impl OverdueRelease {
    /// Retries the release until the store confirms that the claim is over, or the claim has expired. When
    /// `is_closing` becomes true, retries immediately, and gives up if the error is not transient.
    ///
    /// Emits the `Released` event if the release turns out to have succeeded.
    pub(super) async fn settle(
        &mut self,
        store: &StoreHandle,
        events: &Events,
        mut is_closing: watch::Receiver<bool>,
    ) -> OverdueOutcome {
        let mut backoff = Backoff::new(FIRST_PAUSE, MAX_PAUSE, seed::of(self.claim.attempt));
        let mut retries = 0;
        loop {
            let pause = match self.error.retry() {
                Retry::Soon => backoff.next_delay(),
                // An operator must repair the store first, and a shutdown does not wait for that.
                Retry::AfterRepair | Retry::Never if *is_closing.borrow() => return OverdueOutcome::GivenUp,
                Retry::AfterRepair => backoff.next_delay(),
                // A retry cannot succeed, so only wait for the claim to expire.
                Retry::Never => self.time_left(),
            };

            let retry_at = self.until.min(Instant::now() + pause);
            if *is_closing.borrow() {
                sleep_until(retry_at).await;
            } else {
                tokio::select! {
                    () = sleep_until(retry_at) => {}
                    _ = is_closing.wait_for(|is_closing| *is_closing) => backoff.reset(),
                }
            }

            if self.time_left().is_zero() {
                telemetry::release_expired(store.incidents(), &self.claim, retries);
                return OverdueOutcome::Expired;
            }
            if self.error.retry() != Retry::Never {
                retries += 1;
                if let Some(answer) = self.retry_once(store).await {
                    self.report_late_answer(events, &answer, retries);
                    return OverdueOutcome::Over;
                }
            }
        }
    }

    /// Retries the release once. Returns the answer if the claim is over. Otherwise logs the error, and keeps
    /// it in `self.error`.
    async fn retry_once(&mut self, store: &StoreHandle) -> Option<Release> {
        self.error = match store.release(&self.claim, &self.options, self.floor, self.time_left()).await {
            Release::Released => return Some(Release::Released),
            // An earlier request may have released the claim.
            Release::NotHolder(answer) => {
                return Some(
                    resolve_lost_release(store, &self.claim, answer, self.error.clone(), self.time_left())
                        .await,
                );
            }
            Release::Refused(error) | Release::Unknown(error) => error,
        };
        telemetry::release_unconfirmed(&self.claim, &self.error);
        None
    }

    /// Retries the release of a claim that should have expired. Returns `Continue` only after a transient
    /// error. If the store confirms that the claim is over, cuts the backoff of the node's other tasks short.
    pub(super) async fn retry_after_ttl(&self, store: &StoreHandle) -> ControlFlow<()> {
        // A successor has stopped waiting by now, so a reservation would only keep the others out.
        let options = ReleaseOptions { successor: None, ..self.options.clone() };
        // With `Duration::MAX`, only the handle's own timeout applies.
        match store.release(&self.claim, &options, self.floor, Duration::MAX).await {
            Release::Released | Release::NotHolder(_) => store.on_answer(),
            Release::Refused(error) | Release::Unknown(error) => {
                telemetry::release_unconfirmed(&self.claim, &error);
                if error.retry() == Retry::Soon {
                    return ControlFlow::Continue(());
                }
            }
        }
        ControlFlow::Break(())
    }

    fn report_late_answer(&self, events: &Events, answer: &Release, retries: u32) {
        telemetry::released_late(&self.claim, answer, retries);
        if *answer == Release::Released {
            let successor = self.options.successor.as_ref().map(|(successor, _)| successor.clone());
            let is_quiet = false;
            events.emit_for_claim(&self.claim, Happening::Released { successor }, is_quiet);
        }
    }

    fn time_left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }
}
