//! The requests that settle a claim at once: a release with its retries while the holder waits, the undoing of
//! a grant, and the raising of a fencing counter. What fails here is left to the clean-up.

use super::{
    Shared,
    cleanup::Leftover,
    search::{SearchResult, release_unused, resolve_lost_release},
};
use crate::{client::admission::Class, observe::telemetry, support::seed};
use leasehold_core::{
    Acquire, AcquireRequest, AttemptId, Claim, Fence, LeaseName, LeaseRecord, LeaseState, Release,
    ReleaseOptions, ReplicaId, Retry, StoreError, TraceContext, Verb, backoff::Backoff, internal::forget,
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The minimum timeout of one request. It is short, because failed requests are retried.
pub(super) const MIN_TIMEOUT: Duration = Duration::from_secs(2);
/// For how long a failing release is retried while its holder waits. Further retries run in the background.
const MAX_RETRY_PERIOD: Duration = Duration::from_secs(5);
/// The first delay between retries.
const INITIAL_BACKOFF: Duration = Duration::from_millis(20);
/// The longest delay between retries.
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Releases a grant whose caller has left. If that fails, the clean-up goes on.
pub(super) async fn undo_grant(shared: &Shared, claim: &Claim, ttl: Duration) {
    if let SearchResult::Unknown(_) = release_unused(&shared.short_timeout_store, claim).await {
        shared.clean_up(Leftover::answered_attempt(claim.name.clone(), claim.attempt, ttl));
    }
}

/// Raises the fencing counter of a vacant lease to `floor`, by acquiring and releasing it. This is for a
/// claim whose token a resource has refused as too low, and whose own release could not raise the counter. A
/// held lease is left alone: the resource will refuse its holder too, which then does the same.
pub(super) async fn raise_counter(shared: &Shared, name: LeaseName, replica: ReplicaId, floor: Fence) {
    let store = &shared.short_timeout_store;
    let ttl = store.limit(Verb::Acquire).clamp(store.capabilities().min_ttl, store.capabilities().max_ttl);
    let attempt = AttemptId::random();
    let trace = TraceContext::NONE;
    let is_low = |record: LeaseRecord| record.state == LeaseState::Vacant && record.counter < Some(floor);
    if store.inspect(&name).await.is_ok_and(is_low) {
        // A grant's token is above the requested floor, so one less makes the counter reach `floor`.
        let request_floor = Fence::new(floor.get() - 1).ok();
        let request =
            AcquireRequest { name, replica, attempt, ttl, floor: request_floor, crash_witness: false, trace };
        let Ok((permit, within)) = store.permit(Class::Ongoing, Verb::Acquire, ttl).await else { return };
        let forget_after = shared.floors.forget_after(&request.name);
        match forget::after(forget_after, store.acquire(&request, within, permit)).await {
            Acquire::Granted(granted) => undo_grant(shared, &granted.claim, ttl).await,
            Acquire::Unknown(_) => shared.clean_up(Leftover::unknown_attempt(request.name, attempt, ttl)),
            Acquire::Held(_) | Acquire::Refused(_) => {}
        }
    }
}

/// Releases a claim, and raises the fencing counter to `floor`, if given. Releases are idempotent, so an
/// unknown outcome or a transient refusal is retried for up to `within`, capped at [`MAX_RETRY_PERIOD`].
/// `earlier_error` is the error of an earlier request that may have released the claim.
pub(super) async fn release(
    shared: &Shared,
    claim: &Claim,
    options: &ReleaseOptions,
    floor: Option<Fence>,
    within: Duration,
    mut earlier_error: Option<StoreError>,
) -> Release {
    let started_at = Instant::now();
    let deadline = started_at + within;
    let retry_until = started_at + within.min(MAX_RETRY_PERIOD);
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF, seed::of(claim.attempt));
    let store = &shared.short_timeout_store;
    let mut time_left = within;
    loop {
        let sender = if earlier_error.is_some() { shared.store_for_retry() } else { store };
        let error = match sender.release(claim, options, floor, time_left).await {
            Release::NotHolder(answer) => match earlier_error {
                None => return Release::NotHolder(answer),
                // An earlier request, whose answer was lost, may have released the claim.
                // The rare step is boxed, because a task reserves memory for its largest future.
                Some(error) => {
                    return Box::pin(resolve_lost_release(store, claim, answer, error, time_left)).await;
                }
            },
            Release::Released => return Release::Released,
            Release::Refused(error) if earlier_error.is_none() && error.retry() != Retry::Soon => {
                telemetry::release_failed(store.incidents(), claim, &error);
                return Release::Refused(error);
            }
            // Any other failure, even a refusal, is treated as an unknown outcome.
            Release::Refused(error) | Release::Unknown(error) => error.with_unknown(true),
        };

        let delay = backoff.next_delay();
        if Instant::now() + delay >= retry_until {
            telemetry::release_failed(store.incidents(), claim, &error);
            return Release::Unknown(error);
        }
        earlier_error = Some(error);
        sleep(delay).await;
        time_left = deadline.saturating_duration_since(Instant::now());
    }
}
