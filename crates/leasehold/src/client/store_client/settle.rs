//! The requests that determine the outcome of acquires and releases whose answers were lost. Also
//! retries a release while its holder waits, and raises a fencing counter that has fallen behind.
//!
//! A *claim* is the store's record that a replica holds a lease. It carries the id of the *attempt* that
//! acquired it, so reading the lease shows whether that attempt was granted. The holders of a shared lease
//! (*sharers*) instead have entries called *seats*, which a plain read does not show.

use super::{Shared, cleanup::Leftover};
use crate::{
    client::{admission::Class, handle::StoreHandle},
    observe::telemetry,
    support::seed,
};
use leasehold_core::{
    Acquire, AcquireRequest, AttemptId, Claim, Fence, LeaseName, LeaseRecord, LeaseState, NotHolder,
    Predecessor, Release, ReleaseOptions, ReplicaId, Retry, StoreError, TraceContext, Verb, backoff::Backoff,
};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The minimum timeout of one request. It is short, because failed requests are retried.
pub(super) const MIN_TIMEOUT: Duration = Duration::from_secs(2);
/// For how long a failing release is retried while its holder waits. Further retries run in the background.
const MAX_RETRY_PERIOD: Duration = Duration::from_secs(5);
/// The first delay between retries.
const INITIAL_BACKOFF: Duration = Duration::from_millis(20);
/// The longest delay between retries.
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// The result of searching the store once for the claim of an attempt.
pub(super) enum SearchResult {
    /// The claim existed, and has been released or has ended otherwise.
    Released,
    /// The claim does not exist.
    Absent,
    /// The store gave no certain answer.
    Unknown(Retry),
}

/// Reads the lease through `store`, and releases its claim if that belongs to `attempt`.
pub(super) async fn find_and_release(
    shared: &Shared,
    store: &StoreHandle,
    name: &LeaseName,
    attempt: AttemptId,
) -> SearchResult {
    let record = match store.inspect(name).await {
        Ok(record) => record,
        Err(error) => return SearchResult::Unknown(error.retry()),
    };
    // The record does not list the sharers. For a shared attempt, send a release anyway: its answer shows
    // whether the attempt had a seat.
    let may_belong_to_attempt = |claim: &&Claim| {
        if attempt.is_shared() { claim.replica.is_shared() } else { claim.attempt == attempt }
    };
    let Some(claim) = record.claim().filter(may_belong_to_attempt) else {
        return SearchResult::Absent;
    };
    release_unused(&shared.short_timeout_store, &Claim { attempt, ..claim.clone() }).await
}

/// Releases a grant whose caller has left. If that fails, the clean-up goes on.
pub(super) async fn undo_grant(shared: &Shared, claim: &Claim, ttl: Duration) {
    if let SearchResult::Unknown(_) = release_unused(&shared.short_timeout_store, claim).await {
        shared.clean_up(Leftover::answered_attempt(claim.name.clone(), claim.attempt, ttl));
    }
}

/// Releases a claim under which no work has run.
async fn release_unused(store: &StoreHandle, claim: &Claim) -> SearchResult {
    let options = ReleaseOptions { unused: true, ..ReleaseOptions::default() };
    match store.release(claim, &options, None, Duration::MAX).await {
        // The attempt has no seat. An exclusive claim, in contrast, is known to have existed.
        Release::NotHolder(_) if claim.attempt.is_shared() => SearchResult::Absent,
        Release::Released | Release::NotHolder(_) => SearchResult::Released,
        Release::Refused(error) | Release::Unknown(error) => SearchResult::Unknown(error.retry()),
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
        match store.acquire(&request, within, permit).await {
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
    let deadline = Instant::now() + within;
    let retry_until = Instant::now() + within.min(MAX_RETRY_PERIOD);
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF, seed::of(claim.attempt));
    let store = &shared.short_timeout_store;
    loop {
        let time_left = deadline.saturating_duration_since(Instant::now());
        let sender = if earlier_error.is_some() { shared.store_for_retry() } else { store };
        let error = match sender.release(claim, options, floor, time_left).await {
            Release::NotHolder(answer) => match earlier_error {
                None => return Release::NotHolder(answer),
                // An earlier request, whose answer was lost, may have released the claim.
                Some(error) => return resolve_lost_release(store, claim, answer, error, time_left).await,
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
    }
}

/// Determines whether an earlier release, whose answer was lost, ended the claim.
///
/// The lease's record describes how the previous term ended, even if another replica holds the lease now.
/// Returns:
///
/// * `Released` if the claim's term was released or handed off, or is shared and goes on without it.
/// * `NotHolder` if that term ended in another way, such as by expiry.
/// * `Unknown` if the record cannot be read, or no longer describes that term.
pub(super) async fn resolve_lost_release(
    store: &StoreHandle,
    claim: &Claim,
    answer: NotHolder,
    error: StoreError,
    within: Duration,
) -> Release {
    // If the shared term goes on, only the sharer's own release can have removed its seat.
    if claim.attempt.is_shared() && answer.holder.as_ref().is_some_and(|(_, fence)| *fence == claim.fence) {
        return Release::Released;
    }
    let Ok(Ok(record)) = timeout(within, store.inspect(&claim.name)).await else {
        return Release::Unknown(error);
    };
    match record.predecessor {
        Predecessor::Released(ended) | Predecessor::HandedOff(ended) if ended.fence == claim.fence => {
            Release::Released
        }
        predecessor if predecessor.fence() == Some(claim.fence) => Release::NotHolder(answer),
        _ => Release::Unknown(error),
    }
}
