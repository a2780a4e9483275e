//! Connections that are lost while somebody waits, and what is told then.

use crate::common::{
    PAST_LIMIT, acquire_all, behind_a_proxy, drive_until, drop_held, eventually, exists, numbered, open,
    refused, request, round, settle, skip, swallow, within,
};
use leasehold_core::{
    Acquire, AcquireRequest, LeaseStore, Predecessor, Renew, Renewal, StoreErrorKind,
    internal::link::as_renewal,
};
use leasehold_redis::RedisStore;
use leasehold_testkit::{
    faults::{Direction, Framing, Proxy},
    redis::{Redis, RedisServer},
};
use std::{pin::pin, time::Duration};
use tokio::time::timeout;

/// How many connections a store has to the server.
fn connections(server: &RedisServer) -> usize {
    server.cli(&["CLIENT", "LIST"]).text().lines().filter(|client| client.contains("name=leasehold")).count()
}

/// I7: an acquire is carried out, its answer is lost, and its repetition is refused: by the server, by the script, or
/// because nobody is let in any more. The lease may be held all the same.
#[tokio::test]
async fn a_repetition_that_is_refused_says_nothing_of_what_the_first_one_did() {
    for (refusing, repaired) in [
        (&["-eval", "-evalsha"][..], &["+eval", "+evalsha"][..]),
        (&["-get"], &["+get"]),
        (&["resetpass", ">new"], &["resetpass", ">pw"]),
    ] {
        let server = Redis::new().start().await.unwrap();
        let set = |rights: &[&str]| server.cli(&[&["ACL", "SETUSER", "me", "on"], rights].concat());
        set(&[">pw", "~*", "&*", "+@all"]);
        let proxy = Proxy::start(server.addr()).await.unwrap();
        let store = open(&format!("redis://me:pw@{}", proxy.addr())).await;
        round(&store, "warm").await;
        proxy.hold(Direction::Down);
        let wanted = request("job", "me");
        let mut asking = pin!(store.acquire(&wanted));
        drive_until(asking.as_mut(), || exists(&server, "leasehold:{job}:lease")).await;
        set(refusing);
        drop_held(&proxy).await;
        let answer = within(asking).await;
        let Acquire::Unknown(error) = answer else { panic!("{refusing:?}: {answer:?}") };
        assert_eq!(*error.kind(), StoreErrorKind::Denied, "{refusing:?}");
        set(repaired);
        assert_eq!(settle(&store, &wanted).await.predecessor, Predecessor::None);
        // And a refusal that follows nothing is one.
        set(&["-eval", "-evalsha"]);
        assert_eq!(refused(store.acquire(&request("next", "me")).await), StoreErrorKind::Denied);
    }
}

/// Connecting takes longer than any caller waits.
#[tokio::test]
async fn callers_in_a_hurry_get_a_connection_made_all_the_same() {
    let (server, proxy, store) = behind_a_proxy(Framing::Chunks).await;
    proxy.delay(Direction::Both, Duration::from_millis(50));
    proxy.reset();
    eventually("the old connection is gone", async || connections(&server) == 0).await;
    eventually("a new connection", async || {
        timeout(Duration::from_millis(5), store.acquire(&request("job", "me"))).await.ok();
        connections(&server) == 1
    })
    .await;
    let made = proxy.connections();
    proxy.heal();
    round(&store, "next").await;
    assert_eq!(proxy.connections(), made, "it is the one that is used");
}

/// A cut cable, which nobody closes: the caller gives up before `response_timeout`.
#[tokio::test]
async fn a_half_open_connection_is_given_up_though_every_caller_was_in_a_hurry() {
    let (_server, proxy, store) = behind_a_proxy(Framing::Chunks).await;
    proxy.forget();
    swallow(&proxy, pin!(store.acquire(&request("job", "me")))).await;
    skip(PAST_LIMIT).await;
    eventually("another connection is made", async || {
        timeout(Duration::from_millis(5), store.acquire(&request("job", "me"))).await.ok();
        proxy.connections() > 1
    })
    .await;
    within(round(&store, "next")).await;
}

/// A server that is merely slow loses no connection over callers in a hurry.
#[tokio::test]
async fn a_slow_server_keeps_its_connection() {
    let (_server, proxy, store) = behind_a_proxy(Framing::Chunks).await;
    let made = proxy.connections();
    proxy.delay(Direction::Down, Duration::from_millis(50));
    for n in 0..20 {
        timeout(Duration::from_millis(5), store.acquire(&request(&n.to_string(), "me"))).await.ok();
    }
    round(&store, "job").await;
    assert_eq!(proxy.connections(), made);
}

/// Each acquire waits for a replica that does not answer, and holds up nobody.
#[tokio::test]
async fn acquires_that_wait_for_replicas_go_side_by_side() {
    let primary = Redis::new().start().await.unwrap();
    let store = open(&format!("{}?wait=1&wait_timeout=60s", primary.url())).await;
    let names = numbered("job", 5);
    let waiting = acquire_all(&store, &names);
    let is_written = |name| exists(&primary, &format!("leasehold:{{{name}}}:lease"));
    let watching = eventually("all are carried out", async || names.iter().all(is_written));
    tokio::select! {
        answers = waiting => panic!("no replica has them: {answers:?}"),
        () = watching => {}
    }
}

#[tokio::test]
async fn what_a_user_may_not_do_is_told_and_costs_no_connection() {
    let server = Redis::new().start().await.unwrap();
    let user = |rights: &[&str]| {
        server.cli(&["ACL", "DELUSER", "me"]);
        server.cli(&[&["ACL", "SETUSER", "me", "on", ">pw", "~*", "&*", "+@all"], rights].concat());
        format!("redis://me:pw@{}", server.addr())
    };
    // Not needed: a name, a first ping.
    let store = open(&user(&["-client", "-ping", "-select"])).await;
    for n in 0..3 {
        round(&store, &format!("job {n}")).await;
    }
    drop(store);
    // Two runs refused, one connection.
    let store = open(&user(&["-set"])).await;
    for _ in 0..2 {
        assert_eq!(refused(store.acquire(&request("unset", "me")).await), StoreErrorKind::Denied);
    }
    eventually("one connection", async || connections(&server) == 1).await;
}

/// Loading the script would take a second round trip, for which a lease on a slow server may have no time.
#[tokio::test]
async fn a_renewal_on_a_doubted_connection_needs_no_loaded_script() {
    let server = Redis::new().start().await.unwrap();
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let store = RedisStore::open(&format!("redis://{}", proxy.addr())).await.unwrap();
    // With this ttl, a read times out after 2 s.
    let ttl = Duration::from_secs(12);
    let claim = settle(&store, &AcquireRequest { ttl, ..request("job", "me") }).await.claim;
    proxy.latency(Direction::Down, Duration::from_millis(2500));
    store.inspect(&claim.name).await.unwrap_err();

    server.cli(&["SCRIPT", "FLUSH"]);
    server.cli(&["CONFIG", "RESETSTAT"]);
    let answers = as_renewal(store.renew(&[Renewal { claim, ttl }])).await;
    assert!(matches!(answers[..], [Renew::Renewed { .. }]), "{answers:?}");
    let errors = server.cli(&["INFO", "errorstats"]).text();
    assert!(!errors.contains("NOSCRIPT"), "{errors}");
}
