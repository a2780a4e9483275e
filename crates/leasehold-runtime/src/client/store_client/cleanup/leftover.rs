//! What a failed request may have left in the store, and the requests that remove it.
//!
//! Each try is safe to repeat, because it names one claim or one roster entry. So a late release does not
//! affect a later holder.

use super::table::{Facts, Kind, Loss, Outcome};
use crate::{
    client::store_client::{
        Shared, StoreClientMsg,
        search::{SearchResult, find_and_release, resolve_lost_release},
    },
    observe::{event::Happening, telemetry},
    term::stopped::Stopped,
};
use leasehold_core::{
    AttemptId, Candidacy, Claim, Fence, LeaseName, Release, ReleaseOptions, Retry, StoreError,
};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Something that this node must still remove from the store.
#[derive(Debug, Clone)]
pub(crate) struct Leftover {
    what: What,
    expires_at: Instant,
}

#[derive(Debug, Clone)]
enum What {
    /// An attempt whose caller has left, and which may have been granted.
    Attempt {
        name: LeaseName,
        attempt: AttemptId,
        /// Whether its request may still reach the store, so that one read without the claim proves nothing.
        may_arrive: bool,
    },
    Release(Box<UnconfirmedRelease>),
    Entry(Box<Candidacy>),
}

#[derive(Debug, Clone)]
struct UnconfirmedRelease {
    claim: Claim,
    options: ReleaseOptions,
    /// A fencing token to which the release raises the store's counter, if any.
    floor: Option<Fence>,
    /// Why the holder's own request has failed.
    error: StoreError,
}

impl Leftover {
    /// An attempt whose answer was lost.
    pub(in crate::client) fn unknown_attempt(name: LeaseName, attempt: AttemptId, ttl: Duration) -> Self {
        Self { what: What::Attempt { name, attempt, may_arrive: true }, expires_at: Instant::now() + ttl }
    }

    /// An attempt for which one read is enough, because its answer has come or is still awaited.
    pub(in crate::client) fn answered_attempt(name: LeaseName, attempt: AttemptId, ttl: Duration) -> Self {
        Self { what: What::Attempt { name, attempt, may_arrive: false }, expires_at: Instant::now() + ttl }
    }

    /// A claim whose release has failed with `error`.
    pub(in crate::client) fn release(
        claim: Claim,
        options: ReleaseOptions,
        floor: Option<Fence>,
        error: StoreError,
        expires_at: Instant,
    ) -> Self {
        Self {
            what: What::Release(Box::new(UnconfirmedRelease { claim, options, floor, error })),
            expires_at,
        }
    }

    /// A roster entry whose withdrawal has failed with a transient error.
    pub(in crate::client) fn entry(candidacy: Candidacy, ttl: Duration) -> Self {
        Self { what: What::Entry(Box::new(candidacy)), expires_at: Instant::now() + ttl }
    }

    pub(super) fn facts(&self) -> Facts {
        let (kind, retry) = match &self.what {
            What::Attempt { .. } => (Kind::Attempt, None),
            What::Release(release) => (Kind::Release, Some(release.error.retry())),
            What::Entry(_) => (Kind::Entry, Some(Retry::Soon)),
        };
        Facts { kind, expires_at: self.expires_at, retry }
    }

    /// Tries once, after `failures` failed tries.
    pub(super) async fn try_to_remove(self, shared: &Shared, failures: u32) -> Outcome {
        let store = shared.store_for_retry();
        let time_left = self.expires_at.saturating_duration_since(Instant::now());
        // A shutdown waits for a try, but not beyond the expiry. Later tries have the handle's own timeout.
        let within = if time_left.is_zero() { Duration::MAX } else { time_left };
        match self.what {
            What::Attempt { name, attempt, may_arrive } => {
                match timeout(within, find_and_release(shared, store, &name, attempt)).await {
                    Ok(SearchResult::Absent) if may_arrive => Outcome::Missing,
                    Ok(SearchResult::Absent | SearchResult::Released) => Outcome::Removed,
                    Ok(SearchResult::Unknown(retry)) => Outcome::Failed(retry),
                    Err(_) => Outcome::Failed(Retry::Soon),
                }
            }
            What::Release(release) if time_left.is_zero() => release.retry_after_expiry(shared).await,
            What::Release(release) => release.retry(shared, within, failures + 1).await,
            What::Entry(candidacy) => match store.withdraw(&candidacy).await {
                Ok(()) => Outcome::Removed,
                Err(error) => {
                    telemetry::roster_request_failed(&candidacy.name, &error);
                    Outcome::Failed(error.retry())
                }
            },
        }
    }

    /// Logs a release that was never confirmed, and makes a shutdown report what may still be held.
    pub(super) fn report_loss(&self, shared: &Shared, loss: Loss) {
        match (&self.what, loss) {
            (What::Release(release), Loss::Expired { failures }) => {
                telemetry::release_expired(shared.store.incidents(), &release.claim, failures);
                shared.worst_outcome.add(Stopped::Unconfirmed);
            }
            (What::Release(_) | What::Attempt { .. }, Loss::GivenUp) => {
                shared.worst_outcome.add(Stopped::Unconfirmed);
            }
            (What::Attempt { .. }, Loss::Expired { .. }) | (What::Entry(_), _) => {}
        }
    }
}

impl UnconfirmedRelease {
    /// Repeats the release, and emits the `Released` event if it turns out to have succeeded.
    async fn retry(self, shared: &Shared, within: Duration, retries: u32) -> Outcome {
        let Self { claim, options, floor, error } = self;
        let answer = match shared.store_for_retry().release(&claim, &options, floor, within).await {
            Release::Released => Release::Released,
            // An earlier request may have released the claim.
            Release::NotHolder(answer) => {
                resolve_lost_release(&shared.short_timeout_store, &claim, answer, error, within).await
            }
            Release::Refused(error) | Release::Unknown(error) => {
                telemetry::release_unconfirmed(&claim, &error);
                return Outcome::Failed(error.retry());
            }
        };

        telemetry::released_late(&claim, &answer, retries);
        if answer == Release::Released {
            let successor = options.successor.map(|(successor, _)| successor);
            let is_quiet = false;
            shared.events.emit_for_claim(&claim, Happening::Released { successor }, is_quiet);
        }
        if floor.is_some() {
            // If the claim was already over, its release has not raised the counter.
            let _ =
                shared.client.cast(StoreClientMsg::Outranked { lease: claim.name, replica: claim.replica });
        }
        Outcome::Removed
    }

    /// Repeats the release of a claim that should have expired. An answer cuts the pauses of the node's other
    /// tasks short.
    async fn retry_after_expiry(self, shared: &Shared) -> Outcome {
        // A successor has stopped waiting by now, so a reservation would only keep the others out.
        let options = ReleaseOptions { successor: None, ..self.options };
        match shared.store_for_retry().release(&self.claim, &options, self.floor, Duration::MAX).await {
            Release::Released | Release::NotHolder(_) => {
                shared.store.on_answer();
                Outcome::Removed
            }
            Release::Refused(error) | Release::Unknown(error) => {
                telemetry::release_unconfirmed(&self.claim, &error);
                Outcome::Failed(error.retry())
            }
        }
    }
}
