//! The crash witness on a real server.

use crate::common::{eventually, fresh, open, renew, request, until};
use futures_util::FutureExt;
use leasehold_core::{
    Acquire, AcquireRequest, LeaseState, LeaseStore, Predecessor, Renew, Scope, StoreErrorKind,
    driver::{Driver, Event, Key, Subscription, Topic},
};
use leasehold_testkit::{
    Proxy,
    conformance::{lease, won},
    faults::Direction,
    postgres::{Postgres, PostgresServer, framing},
};
use std::time::Duration;

fn with_session(name: &str, by: &str) -> AcquireRequest {
    AcquireRequest { crash_witness: true, ..request(name, by) }
}

const LOCKS: &str =
    "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND granted AND mode = 'ExclusiveLock'";

#[tokio::test]
async fn every_case_holds() {
    let server = Postgres::new().start().await.unwrap();
    leasehold_testkit::run_cases!(
        a_waiter_hears_of_a_crash_and_takes_over_though_the_ttl_is_long(fresh(&server).await),
        a_crash_is_reported_although_each_wait_ends_before_its_answer(fresh(&server).await),
        a_session_that_was_ended_is_connected_again_and_the_lease_renewed(fresh(&server).await),
        a_new_session_takes_over_the_lock_of_an_old_one_that_lives_on(fresh(&server).await),
        a_request_with_a_session_that_the_server_does_not_see_is_refused(fresh(&server).await),
        the_limit_of_the_session_is_raised_before_a_longer_lease_is_granted(fresh(&server).await),
    );
}

/// The end of a store's connections is all that the server sees of the end of its process.
async fn a_waiter_hears_of_a_crash_and_takes_over_though_the_ttl_is_long(server: &PostgresServer) {
    let (holder, waiter) = (open(&server.url()).await, open(&server.url()).await);
    let first = won(holder.acquire(&with_session("job", "a")).await);
    let mut watch = waiter.watch(Scope::Names(vec![lease("job")])).await.unwrap();
    drop(holder);
    let fate = until(&mut watch, |record| record.state == LeaseState::Vacant).await.predecessor;
    assert!(matches!(fate, Predecessor::Crashed(_)), "{fate:?}");
    let second = won(waiter.acquire(&with_session("job", "b")).await);
    assert!(second.claim.fence > first.claim.fence);
    assert!(matches!(second.predecessor, Predecessor::Crashed(ended) if ended.fence == first.claim.fence));
}

/// On a slow server, a process stops waiting for an event before any answer arrives.
async fn a_crash_is_reported_although_each_wait_ends_before_its_answer(server: &PostgresServer) {
    let (holder, waiter) = (open(&server.url()).await, open(&server.url()).await);
    won(holder.acquire(&with_session("job", "a")).await);
    let entry = waiter.driver().get(&[Key::lease(&lease("job"))]).await.remove(0).unwrap().unwrap();
    let session = entry.session.unwrap();
    let mut subscription = waiter.driver().subscribe().await.unwrap();
    subscription.update(&[Topic::Session(session.clone())], &[]).await.unwrap();
    drop(holder);
    eventually("the end of the session is reported", async || {
        matches!(subscription.next().now_or_never(), Some(Ok(Event::SessionEnded(ended))) if ended == session)
    })
    .await;
}

async fn a_session_that_was_ended_is_connected_again_and_the_lease_renewed(server: &PostgresServer) {
    let store = open(&server.url()).await;
    let granted = won(store.acquire(&with_session("job", "a")).await);
    for _ in 0..3 {
        server.terminate_clients();
        eventually("it is renewed", async || match renew(&store, &granted.claim).await {
            Renew::Renewed { .. } => true,
            Renew::Refused(error) => {
                assert_eq!(*error.kind(), StoreErrorKind::SessionMissing, "{error}");
                false
            }
            // The end of its own connection met it, and the end of the next one its repetition.
            Renew::Unknown(_) => false,
            other @ Renew::NotHolder(_) => panic!("nobody took it: {other:?}"),
        })
        .await;
    }
    assert_eq!(server.sql(LOCKS), "1");
}

/// A half-open connection: the server still believes in the old session and its lock. The new session takes it over, and at
/// no moment is it free.
async fn a_new_session_takes_over_the_lock_of_an_old_one_that_lives_on(server: &PostgresServer) {
    let at_server = Proxy::start(server.addr()).await.unwrap();
    let at_client = Proxy::start(at_server.addr()).await.unwrap();
    let (store, other) = (open(&server.url_at(at_client.addr())).await, open(&server.url()).await);
    let granted = won(store.acquire(&with_session("job", "a")).await);
    let backend = || {
        server.sql(
            "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND granted AND mode = 'ExclusiveLock'",
        )
    };
    let before = backend();
    // The client sees its connections end, and the server does not.
    at_server.forget();
    at_client.reset();
    eventually("another session holds the lock", async || {
        let answer = other.acquire(&request("job", "b")).await;
        assert!(matches!(answer, Acquire::Held(_)), "the lock was never free: {answer:?}");
        let now = backend();
        !now.is_empty() && now != before
    })
    .await;
    assert!(matches!(renew(&store, &granted.claim).await, Renew::Renewed { .. }));
}

/// What the server does not see is no session: a claim that ends with it would be taken at once, by whoever comes next.
async fn a_request_with_a_session_that_the_server_does_not_see_is_refused(server: &PostgresServer) {
    let proxy = Proxy::framed(server.addr(), framing()).await.unwrap();
    let (store, other) = (open(&server.url_at(proxy.addr())).await, open(&server.url()).await);
    let _first = won(store.acquire(&with_session("first", "a")).await);
    // The server ends the session, and its word of that does not arrive.
    proxy.hold(Direction::Down);
    server.sql(
        "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory' AND mode = 'ExclusiveLock'",
    );
    server.until(LOCKS, "0").await;
    proxy.heal();
    eventually("it is connected again", async || match store.acquire(&with_session("job", "a")).await {
        Acquire::Granted(_) => true,
        Acquire::Refused(error) => {
            assert_eq!(*error.kind(), StoreErrorKind::SessionMissing, "{error}");
            false
        }
        other => panic!("{other:?}"),
    })
    .await;
    let answer = other.acquire(&request("job", "b")).await;
    assert!(matches!(answer, Acquire::Held(_)), "its session is seen: {answer:?}");
}

/// The first attempt to raise it is cut, so the grant has to wait for the next session.
async fn the_limit_of_the_session_is_raised_before_a_longer_lease_is_granted(server: &PostgresServer) {
    let proxy = Proxy::framed(server.addr(), framing()).await.unwrap();
    let store = open(&server.url_at(proxy.addr())).await;
    won(store.acquire(&with_session("short", "a")).await);
    proxy.cut_after(1, "tcp_user_timeout = '3605s'");
    won(store
        .acquire(&AcquireRequest { ttl: Duration::from_secs(3_600), ..with_session("long", "a") })
        .await);
    assert_eq!(proxy.broken(), 1);
}
