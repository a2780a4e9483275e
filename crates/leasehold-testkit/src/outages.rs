//! Tests of the server failures that a store must survive: lost answers, broken or silent connections, a
//! paused server, and a restart.
//!
//! [`outages!`](crate::outages!) takes these arguments:
//!
//! - A function that starts a server, which may be your own [`Server`](crate::server::Server).
//! - A function that opens a store on that server, connecting to a given address.
//! - Optionally, three substrings that identify the acquire, renew and release requests for the lease `feed`
//!   on the wire. Pass them if the store can find out whether a write was applied after losing its answer.
//!
//! Where a check takes `store` and `other`, they are two independent clients of the same server.
//!
//! Each check leaves its lease free, so the checks can also run one after another on one server.
//!
//! Configure the store with short timeouts, because the checks wait for them to fire while the server is
//! paused. Most checks retry a request that times out spuriously. [`lost_answers`] does not, so give it a
//! timeout of at least 5 s.
//!
//! ```ignore
//! leasehold_testkit::outages!(server, open, ["\"cas\""; 3]);
//! leasehold_testkit::restarts!(server, open); // Only if the server persists its data.
//!
//! async fn server() -> ConsulServer {
//!     Consul::new().start().await.unwrap()
//! }
//!
//! async fn open(server: &ConsulServer, way: SocketAddr) -> ConsulStore {
//!     ConsulStore::open(&format!("consul://{way}")).await.unwrap()
//! }
//! ```

use crate::{
    Proxy,
    steps::{PATIENCE, keep, release, renew, request, round, until, win},
};
use leasehold_core::{
    Acquire, AcquireRequest, Claim, LeaseStore, Release, ReleaseOptions, Renew, Scope, Watch,
};
use std::{fmt::Debug, time::Duration};

/// The pause between two attempts of [`retry`].
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Generates a `#[tokio::test]` for each [outage](mod@crate::outages) that needs no restart of the server.
#[macro_export]
macro_rules! outages {
    ($server:path, $open:path, $changes:expr) => {
        $crate::outages!($server, $open);

        #[tokio::test]
        async fn a_change_whose_answer_was_lost_is_found_to_be_made() {
            let server = $server().await;
            let proxy = $crate::Proxy::start(server.addr()).await.expect("a free port");
            let store = $open(&server, proxy.addr()).await;
            $crate::outages::lost_answers(&proxy, &store, $changes).await;
        }
    };
    ($server:path, $open:path) => {
        #[tokio::test]
        async fn a_connection_that_is_cut_or_forgotten_costs_no_lease_and_no_watch() {
            let server = $server().await;
            let proxy = $crate::Proxy::start(server.addr()).await.expect("a free port");
            let (store, other) = ($open(&server, proxy.addr()).await, $open(&server, server.addr()).await);
            $crate::outages::lost_connections(&proxy, &store, &other).await;
        }

        #[tokio::test]
        async fn a_server_that_stands_still_costs_no_lease_and_no_watch() {
            let server = $server().await;
            let (store, other) = ($open(&server, server.addr()).await, $open(&server, server.addr()).await);
            $crate::outages::standstill(&store, &other, || server.pause(), || server.resume()).await;
        }
    };
}

/// Generates a `#[tokio::test]` that crashes and restarts the server. The server must persist its data.
///
/// Takes the first two [arguments of `outages!`](mod@crate::outages).
#[macro_export]
macro_rules! restarts {
    ($server:path, $open:path) => {
        #[tokio::test]
        async fn a_server_that_restarts_costs_no_lease_and_no_watch() {
            let mut server = $server().await;
            let (store, other) = ($open(&server, server.addr()).await, $open(&server, server.addr()).await);
            $crate::outages::restart(&mut server, &store, &other).await;
        }
    };
}

/// Checks that the store recovers from lost answers to an acquire, a renewal and a release. `changes` holds a
/// substring that identifies each of these three requests on the wire. The store must connect through the
/// proxy.
///
/// # Panics
/// If the store mistakes its own change for another's, or if no answer was lost.
pub async fn lost_answers(proxy: &Proxy, store: &impl LeaseStore, changes: [&str; 3]) {
    // Use another lease first, so that any setup on first use is done before answers are lost.
    round(store, "other").await;

    let [acquire_pattern, renewal_pattern, release_pattern] = changes;
    proxy.lose_reply_to(1, acquire_pattern);
    let claim = win(store, "feed").await.claim;
    // The proxy counts a broken connection for each answer that it drops.
    assert_eq!(proxy.broken(), 1);

    proxy.lose_reply_to(1, renewal_pattern);
    assert!(matches!(renew(store, &claim).await, Renew::Renewed { .. }));
    assert_eq!(proxy.broken(), 2);

    proxy.lose_reply_to(1, release_pattern);
    release(store, &claim).await;
    assert_eq!(proxy.broken(), 3);

    let next = win(store, "feed").await.claim;
    // Invariant I2: the fencing tokens of a lease only grow.
    assert!(next.fence > claim.fence, "I2");
    release(store, &next).await;
}

/// Checks that leases and watches survive connections that are reset, or silently dropped as by a firewall.
/// Only `store` connects through the proxy.
///
/// # Panics
/// If a lease is lost, or if a watch misses a change.
pub async fn lost_connections(proxy: &Proxy, store: &impl LeaseStore, other: &impl LeaseStore) {
    let mut watch = retry(async || store.watch(Scope::All).await).await;
    for break_connections in [Proxy::reset, Proxy::forget] {
        let claim = retry_acquire(store, &request("feed", "me")).await;
        break_connections(proxy);
        keep(store, &claim).await;
        let last_claim = release_and_reacquire(other, &claim, &mut watch).await;
        retry_release(other, &last_claim).await;
    }
}

/// Checks that leases and watches survive a pause of the server. `pause` must freeze the server, and `resume`
/// must unfreeze it.
///
/// # Panics
/// If a lease is lost or granted meanwhile, or if a watch misses a change.
pub async fn standstill(
    store: &impl LeaseStore,
    other: &impl LeaseStore,
    pause: impl FnOnce(),
    resume: impl FnOnce(),
) {
    let claim = retry_acquire(store, &request("feed", "me")).await;
    let mut watch = retry(async || store.watch(Scope::All).await).await;

    pause();
    let rival_request = request("feed", "b");
    let (renewed, acquired) = tokio::join!(renew(store, &claim), other.acquire(&rival_request));
    resume();
    assert!(matches!(renewed, Renew::Unknown(_) | Renew::Refused(_)), "{renewed:?}");
    assert!(matches!(acquired, Acquire::Unknown(_) | Acquire::Refused(_)), "{acquired:?}");

    keep(store, &claim).await;
    let last_claim = release_and_reacquire(other, &claim, &mut watch).await;
    retry_release(other, &last_claim).await;
}

/// Checks that leases and watches survive two crashes and restarts of the server.
///
/// # Panics
/// If a lease is lost, if one is renewed while there is no server, if the server does not come back, or if a
/// watch misses a change.
#[cfg(unix)]
pub async fn restart(server: &mut crate::server::Server, store: &impl LeaseStore, other: &impl LeaseStore) {
    let claim = retry_acquire(store, &request("feed", "me")).await;
    let mut watch = retry(async || store.watch(Scope::All).await).await;
    let mut idle_watch = retry(async || other.watch(Scope::All).await).await;

    for _ in 0..2 {
        server.kill().await;
        assert!(matches!(renew(store, &claim).await, Renew::Unknown(_) | Renew::Refused(_)));
        server.restart().await.expect("a restart");
        keep(store, &claim).await;
    }

    // `other` has sent no request since the restarts, so this checks that its watch reconnects by itself.
    let next = release_and_reacquire(store, &claim, &mut idle_watch).await;
    let last_claim = release_and_reacquire(other, &next, &mut watch).await;
    retry_release(other, &last_claim).await;
}

/// Releases `claim`, acquires the lease again, and waits until the watch reports the new claim. Returns that
/// claim.
async fn release_and_reacquire(store: &impl LeaseStore, claim: &Claim, watch: &mut Watch) -> Claim {
    // Wait until the store can reach its server again.
    retry(async || store.inspect(&claim.name).await).await;
    retry_release(store, claim).await;
    let next = retry_acquire(store, &request("feed", "me")).await;
    until(watch, |record| record.claim() == Some(&next)).await;
    next
}

/// Repeats a request until it succeeds, for a store whose timeouts are short or whose server is recovering.
///
/// # Panics
/// Panics with the last error if the request does not succeed within [`PATIENCE`].
pub async fn retry<T, E: Debug>(mut attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    let mut last_error = None;
    let attempts = async {
        loop {
            match attempt().await {
                Ok(answer) => return answer,
                Err(error) => last_error = Some(error),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    };
    let answer = tokio::time::timeout(PATIENCE, attempts).await;
    answer.unwrap_or_else(|_| panic!("no success within {PATIENCE:?}; the last error: {last_error:?}"))
}

/// Acquires a free lease, and retries on store errors.
///
/// # Panics
/// If the lease is held, or if no attempt succeeds within [`PATIENCE`].
pub async fn retry_acquire(store: &impl LeaseStore, request: &AcquireRequest) -> Claim {
    retry(async || match store.acquire(request).await {
        Acquire::Granted(granted) => Ok(granted.claim),
        Acquire::Unknown(error) | Acquire::Refused(error) => Err(error),
        Acquire::Held(held) => panic!("expected the lease to be free: {held:?}"),
    })
    .await
}

/// Releases a claim, and retries on store errors.
///
/// # Panics
/// Panics if the claim turns out to be lost, unless an earlier attempt with an unknown outcome may have
/// released it. Also panics if no attempt succeeds within [`PATIENCE`].
pub async fn retry_release(store: &impl LeaseStore, claim: &Claim) {
    // A request with an unknown outcome may have released the claim, so `NotHolder` is expected after one.
    let mut may_be_released = false;
    retry(async || match store.release(claim, &ReleaseOptions::default()).await {
        Release::Released => Ok(()),
        Release::NotHolder(_) if may_be_released => Ok(()),
        Release::NotHolder(lost) => panic!("{claim} was lost: {lost:?}"),
        Release::Refused(error) => Err(error),
        Release::Unknown(error) => {
            may_be_released = true;
            Err(error)
        }
    })
    .await;
}
