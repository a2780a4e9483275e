//! Helpers that acquire, renew and release leases, and that wait for conditions. Most of them panic on
//! failure, which keeps the setup of a test short.
//!
//! A *claim* is the store's record that a replica holds a lease, and a *candidacy* is an entry in the
//! *roster*, the queue of those that wait for it. Waits time out after [`PATIENCE`].

use crate::fixtures::{lease, replica, won};
use leasehold_core::{
    Acquire, AcquireRequest, AttemptId, BootClock, Candidacy, Claim, Clock, Granted, LeaseRecord, LeaseStore,
    Message, Release, ReleaseOptions, Renew, Renewal, Roster, Scope, StoreErrorKind, TraceContext, Watch,
    WatchEvent,
    driver::{Condition, Driver, Key, Swap, Swapped},
};
use std::{panic::Location, time::Duration};
use tokio::time::Instant;

/// The ttl of [`request`] and [`renew`]. It is long, so that nothing expires in a test by accident.
pub const TTL: Duration = Duration::from_secs(180);
/// The timeout for an event that a test expects.
///
/// It is three times the default timeout of a call or a handoff, so a test can observe those timeouts. It is
/// shorter than the time left on a lease of [`TTL`] when its renewal is due, so a wait cannot succeed merely
/// because that lease has expired.
///
/// To wait for a large amount of work, use [`count_down`], which restarts the timeout on progress.
pub const PATIENCE: Duration = Duration::from_secs(90);
/// The pause between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The longest pause between two checks of [`count_down`].
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A slow check is followed by a pause of this many times its duration.
const PAUSE_FACTOR: u32 = 3;

/// Returns a request for `name` by the replica `by`, as a new attempt. It does not ask the store to detect a
/// crash of the holder.
///
/// # Panics
/// If either name is invalid.
#[must_use]
pub fn request(name: &str, by: &str) -> AcquireRequest {
    AcquireRequest {
        name: lease(name),
        replica: replica(by),
        attempt: AttemptId::random(),
        ttl: TTL,
        floor: None,
        crash_witness: false,
        trace: TraceContext::NONE,
    }
}

/// Returns a new candidacy for `name` by the replica `by`, with priority 0.
#[doc(hidden)]
#[must_use]
pub fn candidacy(name: &str, by: &str) -> Candidacy {
    Candidacy { name: lease(name), replica: replica(by), id: AttemptId::random(), priority: 0 }
}

/// Returns a short message of this kind, about the lease `feed`.
#[doc(hidden)]
#[must_use]
pub fn message(kind: &str) -> Message {
    Message {
        from: replica("sender"),
        lease: lease("feed"),
        kind: kind.into(),
        body: (*b"body").into(),
        trace: TraceContext::NONE,
    }
}

/// Acquires a lease that nobody else has, as the replica `me`.
///
/// # Panics
/// If it is not granted.
pub async fn win(store: &impl LeaseStore, name: &str) -> Granted {
    won(store.acquire(&request(name, "me")).await)
}

/// Renews one claim.
///
/// # Panics
/// If the store gives no answer for it.
pub async fn renew(store: &impl LeaseStore, claim: &Claim) -> Renew {
    store
        .renew(&[Renewal { claim: claim.clone(), ttl: TTL }])
        .await
        .pop()
        .expect("an answer for each renewal")
}

/// Renews a claim, and retries until the renewal succeeds, as a holder does during an outage.
///
/// # Panics
/// If the claim is lost, or if no renewal succeeds within [`PATIENCE`].
pub async fn keep(store: &impl LeaseStore, claim: &Claim) {
    eventually("the claim is renewed", async || match renew(store, claim).await {
        Renew::Renewed { .. } => true,
        Renew::Unknown(_) | Renew::Refused(_) => false,
        lost @ Renew::NotHolder(_) => panic!("{lost:?}"),
    })
    .await;
}

/// Releases a lease.
///
/// # Panics
/// If the claim was not held, or if the store fails.
pub async fn release(store: &impl LeaseStore, claim: &Claim) {
    assert_eq!(store.release(claim, &ReleaseOptions::default()).await, Release::Released);
}

/// Acquires, renews and releases a lease that nobody else wants.
///
/// # Panics
/// If one of the three fails.
pub async fn round(store: &impl LeaseStore, name: &str) {
    let claim = win(store, name).await.claim;
    assert!(matches!(renew(store, &claim).await, Renew::Renewed { .. }), "{claim} was not renewed");
    release(store, &claim).await;
}

/// Returns how many requests a node sends to wait in a long queue and then hold the lease. `requests` returns
/// the total so far.
///
/// The result is the minimum of several rounds, because a store also opens and checks its connections.
///
/// # Panics
/// If the store refuses a step.
#[doc(hidden)]
pub async fn requests_of_a_turn(store: &(impl LeaseStore + Roster), requests: impl Fn() -> u64) -> u64 {
    // Above this ttl, etcd needs further requests.
    let ttl = Duration::from_secs(60);
    let name = lease("turns");
    let open_watch = async || store.watch(Scope::Names(vec![name.clone()])).await.expect("a watch");
    // A node stays subscribed between its turns.
    let _subscribed = open_watch().await;

    let mut fewest = u64::MAX;
    for _ in 0..10 {
        let before = requests();
        let waiter = candidacy(name.as_str(), "me");
        store.announce(&waiter, ttl).await.expect("an entry in the roster");
        let mut watch = open_watch().await;
        // A node reads the roster for its position, and again as the first in line.
        for _ in 0..2 {
            store.candidates(&name).await.expect("the roster");
        }
        let claim = won(store.acquire(&AcquireRequest { ttl, ..request(name.as_str(), "me") }).await).claim;
        until(&mut watch, |record| record.claim() == Some(&claim)).await;
        store.withdraw(&waiter).await.expect("a withdrawal");
        release(store, &claim).await;
        until(&mut watch, |record| record.claim().is_none()).await;
        fewest = fewest.min(requests() - before);
    }
    fewest
}

/// Expires a lease or its reservation immediately, so that a test can use a long ttl. The record is
/// unchanged, so the next holder sees an expiry. Watchers are notified, and the holder finds out as it would
/// after a forced release.
///
/// # Panics
/// If the lease is not live, or if the store fails.
pub async fn expire(driver: &impl Driver, name: &str) {
    let key = Key::lease(&lease(name));
    loop {
        let read_result = driver.get(std::slice::from_ref(&key)).await.pop().expect("an answer for each key");
        let entry = read_result.expect("a readable entry").filter(|entry| entry.liveness.is_live());
        let entry = entry.unwrap_or_else(|| panic!("{name} is not live"));
        let condition = Condition::Unchanged { version: entry.version, live: true };
        let swap_result =
            driver.compare_and_swap(&[Swap::put(key.clone(), condition, entry.value, None)]).await.pop();
        let swapped = swap_result.expect("an answer for each swap").expect("a swap");
        // A conflict means that the entry has changed since it was read, so it is read again.
        if !matches!(swapped, Swapped::Conflict(_)) {
            return;
        }
    }
}

/// Returns the error kind of a refused acquire, that is, one that is known to have had no effect.
///
/// # Panics
/// If the answer is not [`Acquire::Refused`].
#[track_caller]
pub fn refused(answer: Acquire) -> StoreErrorKind {
    match answer {
        Acquire::Refused(error) => error.kind().clone(),
        other => panic!("expected a refusal, got {other:?}"),
    }
}

/// Polls `holds` until it returns `true`. Use this when there is no event to wait for.
///
/// # Panics
/// If `holds` does not return `true` within [`PATIENCE`]. The panic message includes `what`.
pub async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let poll_loop = async {
        while !holds().await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    assert!(tokio::time::timeout(PATIENCE, poll_loop).await.is_ok(), "never: {what}");
}

/// Polls `left` until it returns zero. The timeout restarts whenever the count reaches a new minimum, so a
/// slow machine passes, while work that makes no progress fails.
///
/// # Panics
/// If there is no such progress within [`PATIENCE`]. The panic message includes `what`.
pub async fn count_down(what: &str, left: impl AsyncFnMut() -> usize) {
    if let Err(minimum) = try_count_down(left).await {
        panic!("never: {what}; at least {minimum} were left");
    }
}

/// Polls `ask` until it returns `wanted`. If both are numbers, getting closer restarts the timeout, as in
/// [`count_down`]. `question` is used only in the panic message.
///
/// # Panics
/// If there is no progress within [`PATIENCE`]. The panic message includes the last answer.
pub async fn until_answer(question: &str, wanted: &str, mut ask: impl AsyncFnMut() -> String) {
    let mut last = None;
    let distance = async || {
        let answer = last.insert(ask().await);
        match (answer.parse::<isize>(), wanted.parse()) {
            _ if answer == wanted => 0,
            // Equal numbers that are spelled differently are no match, so the distance is at least 1.
            (Ok(count), Ok(target)) => count.abs_diff(target).max(1),
            _ => usize::MAX,
        }
    };
    let result = try_count_down(distance).await;
    assert!(result.is_ok(), "never: {question} answers {wanted}; the last answer: {last:?}");
}

/// Like [`count_down`], but returns the lowest count as an error instead of panicking.
async fn try_count_down(mut left: impl AsyncFnMut() -> usize) -> Result<(), usize> {
    let mut minimum = usize::MAX;
    let mut deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        let start = Instant::now();
        let Ok(count) = tokio::time::timeout_at(deadline, left()).await else { break };
        if count == 0 {
            return Ok(());
        }
        if count < minimum {
            minimum = count;
            deadline = Instant::now() + PATIENCE;
        }
        // The pause grows with the cost of the check, to leave most of the machine to the work.
        tokio::time::sleep((PAUSE_FACTOR * start.elapsed()).clamp(POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
    }
    Err(minimum)
}

/// Like [`eventually`], for a test without a runtime.
///
/// # Panics
/// If `holds` does not return `true` within [`PATIENCE`].
#[track_caller]
pub fn blocking_eventually(what: &str, mut holds: impl FnMut() -> bool) {
    blocking_poll(what, || holds().then_some(()));
}

/// Calls `ask` until it returns a value, and returns that value.
///
/// # Panics
/// If `ask` returns no value within [`PATIENCE`]. The panic message includes `what`.
pub async fn poll<T>(what: &str, mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    let poll_loop = async {
        loop {
            if let Some(answer) = ask().await {
                return answer;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(PATIENCE, poll_loop).await.unwrap_or_else(|_| panic!("never: {what}"))
}

/// Like [`poll`], for a test without a runtime.
///
/// # Panics
/// If there is no answer within [`PATIENCE`].
#[track_caller]
pub fn blocking_poll<T>(what: &str, ask: impl FnMut() -> Option<T>) -> T {
    let Some(answer) = blocking_poll_within(PATIENCE, ask) else { panic!("never: {what}") };
    answer
}

/// Blocks the thread, and calls `ask` until it returns a value. Returns `None` after `within`, so that the
/// caller can fail with its own message.
pub fn blocking_poll_within<T>(within: Duration, mut ask: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = BootClock.now().after(within);
    loop {
        // The clock is read first, so that one check begins after the deadline even if this thread stalls.
        let is_last = BootClock.now() >= deadline;
        let answer = ask();
        if answer.is_some() || is_last {
            return answer;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Reads a watch until it shows a state for which `wanted` holds. Errors that the watch recovers from are
/// ignored.
///
/// # Panics
/// If the watch ends, or if no matching state arrives within [`PATIENCE`]. After a timeout, the panic message
/// includes the caller's location.
#[track_caller]
pub fn until(watch: &mut Watch, wanted: impl Fn(&LeaseRecord) -> bool) -> impl Future<Output = LeaseRecord> {
    within(async move {
        loop {
            match watch.next().await.expect("a watch goes on as long as its store") {
                WatchEvent::State(record) if wanted(&record) => return record,
                WatchEvent::State(_) | WatchEvent::Trouble(_) => {}
            }
        }
    })
}

/// Awaits a future that must complete within [`PATIENCE`].
///
/// # Panics
/// If the future times out. The panic message includes the caller's location.
#[track_caller]
pub fn within<F: Future>(fut: F) -> impl Future<Output = F::Output> {
    let caller = Location::caller();
    async move { tokio::time::timeout(PATIENCE, fut).await.unwrap_or_else(|_| panic!("it hangs: {caller}")) }
}

/// Wraps `value` in `Ok` with the error type `Infallible`, which saves a type annotation in work that cannot
/// fail.
pub const fn ok<T>(value: T) -> Result<T, std::convert::Infallible> {
    Ok(value)
}
