//! Servers that cannot or may not: what they refuse, and what they throw away.

use crate::common::{
    TTL, eventually, fresh, keys, lease, open, refused, release, renew, replica, request, win, won,
};
use leasehold_core::{
    Acquire, AcquireRequest, Force, LeaseStore, Note, Predecessor, Release, ReleaseOptions, Renew,
    StoreErrorKind, internal::forget,
};
use leasehold_testkit::redis::{Flavour, Redis, RedisServer};
use std::time::Duration;

crate::common::on_each_version!(
    at_the_memory_limit_only_new_claims_are_refused,
    a_server_that_takes_no_writes_says_why
);

#[tokio::test]
async fn at_the_memory_limit_names_are_still_forgotten() {
    let server = Redis::new().start().await.unwrap();
    let store = open(&server.url()).await;
    let claim = forget::after(Some(Duration::from_millis(1)), win(&store, "order")).await.claim;
    release(&store, &claim).await;
    store.sweep_early().await.unwrap();
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    eventually("the name goes", async || {
        store.sweep_early().await.unwrap();
        store.list("").await.unwrap().is_empty()
    })
    .await;
    let floor = "leasehold:{leasehold}:fence:forgotten-names";
    assert_eq!(keys(&server), [floor]);
}

/// B37: every verb at the memory limit.
async fn at_the_memory_limit_only_new_claims_are_refused(flavour: Flavour) {
    let server = Redis::new().flavour(flavour).start().await.unwrap();
    let store = open(&server.url()).await;
    let held = request("held", "me");
    let claim = won(store.acquire(&held).await).claim;
    let forced = win(&store, "forced").await.claim;
    let noted = win(&store, "noted").await.claim;
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);

    assert!(matches!(renew(&store, &claim).await, Renew::Renewed { .. }));
    assert_eq!(won(store.acquire(&held).await).claim, claim, "the same attempt");
    let answer = store.acquire(&request("held", "other")).await;
    assert!(matches!(answer, Acquire::Held(_)), "{answer:?}");
    assert_eq!(refused(store.acquire(&request("new", "me")).await), StoreErrorKind::Full);
    assert_eq!(store.inspect(&lease("held")).await.unwrap().claim(), Some(&claim));
    assert_eq!(store.list("").await.unwrap().len(), 3);
    let answer = store.force_release(&lease("forced"), &replica("ops"), "to see").await;
    assert_eq!(answer, Force::Forced { fence: forced.fence, replica: forced.replica });
    let note = Note::new(noted.fence, vec![7; 100_000]).unwrap();
    let successor = Some((replica("me"), TTL));
    let options = ReleaseOptions { note: Some(note.clone()), successor, ..ReleaseOptions::default() };
    assert_eq!(store.release(&noted, &options).await, Release::Released);
    release(&store, &claim).await;
    // A vacancy stays one, and says how it came about.
    assert_eq!(refused(store.acquire(&request("forced", "me")).await), StoreErrorKind::Full);
    let left = ["{forced}:lease", "{held}:lease", "{noted}:lease", "{noted}:note"];
    let left = left.map(|key| format!("leasehold:{key}"));
    assert_eq!(keys(&server), left, "nothing is half done");
    assert!(matches!(store.acquire(&request("noted", "other")).await, Acquire::Held(held) if held.reserved));

    server.cli(&["CONFIG", "SET", "maxmemory", "0"]);
    let next = won(store.acquire(&request("forced", "me")).await);
    assert!(matches!(next.predecessor, Predecessor::Forced { .. }), "{next:?}");
    assert_eq!(won(store.acquire(&request("noted", "me")).await).inherited, Some(note));
}

/// B36: the server throws a claim and its counter away, and whoever held it does not make it anew. I2 by the floor.
#[tokio::test]
async fn an_evicted_lease_is_lost_and_its_fences_go_on_rising() {
    let server = Redis::new().config("maxmemory-policy", "allkeys-random").start().await.unwrap();
    let store = open(&server.url()).await;
    let granted = win(&store, "job").await;
    crowd_out(&server);
    assert_eq!(keys(&server), [""; 0]);
    let answer = renew(&store, &granted.claim).await;
    let Renew::NotHolder(over) = answer else { panic!("{answer:?}") };
    assert_eq!((over.holder, over.highest), (None, None));
    assert!(matches!(store.release(&granted.claim, &ReleaseOptions::default()).await, Release::NotHolder(_)));
    assert_eq!(keys(&server), [""; 0], "nothing was made anew");
    let again = AcquireRequest { floor: Some(granted.claim.fence), ..request("job", "me") };
    assert!(won(store.acquire(&again).await).claim.fence > granted.claim.fence);
}

/// B35, B40: the reason reaches the caller from within a script, too, which Redis 6.2 tells in a sentence of its own.
async fn a_server_that_takes_no_writes_says_why(flavour: Flavour) {
    let server = Redis::new().flavour(flavour).start().await.unwrap();
    let store = open(&server.url()).await;
    let claim = win(&store, "job").await.claim;
    // Redis 6.2.6 does not apply this setting to scripts.
    if flavour != Flavour::Redis62 {
        server.cli(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
        let answer = store.release(&claim, &ReleaseOptions::default()).await;
        let Release::Refused(release) = answer else { panic!("{answer:?}") };
        for answer in [
            refusal(renew(&store, &claim).await),
            refused(store.acquire(&request("new", "me")).await),
            release.kind().clone(),
        ] {
            let StoreErrorKind::NotWriting(said) = &answer else { panic!("{answer:?}") };
            assert!(said.contains("NOREPLICAS"), "{said}");
        }
        server.cli(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    }

    let before = connection(&server);
    // This primary never answers, so the server keeps its data.
    let primary = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    server.cli(&["REPLICAOF", "127.0.0.1", &primary.local_addr().unwrap().port().to_string()]);
    assert_eq!(refusal(renew(&store, &claim).await), StoreErrorKind::ReadOnly);
    server.cli(&["REPLICAOF", "NO", "ONE"]);
    assert!(matches!(renew(&store, &claim).await, Renew::Renewed { .. }));
    assert_ne!(connection(&server), before, "whoever is in charge was looked for again");
}

#[tokio::test]
async fn a_reason_is_found_in_the_sentence_of_redis_6_2() {
    a_server_that_takes_no_writes_says_why(Flavour::Redis62).await;
}

fn refusal(answer: Renew) -> StoreErrorKind {
    match answer {
        Renew::Refused(error) => error.kind().clone(),
        other => panic!("it was to be refused: {other:?}"),
    }
}

/// What the server calls the connection of the store.
fn connection(server: &RedisServer) -> String {
    let clients = server.cli(&["CLIENT", "LIST"]).text();
    let ours = clients.lines().find(|client| client.contains("name=leasehold")).expect("it is connected");
    ours.split(' ').next().unwrap().to_owned()
}

/// Lowers the limit until the server has evicted everything.
fn crowd_out(server: &RedisServer) {
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    // It evicts before the next command that wants memory, which it then refuses.
    while server.cli(&["DBSIZE"]).number() != Some(0) {
        server.try_cli(&["SET", "junk", "x"]).unwrap();
    }
    server.cli(&["CONFIG", "SET", "maxmemory", "0"]);
}

/// Whatever is damaged of a lease that is held: each verb says so or does not need it, and nobody writes.
#[tokio::test]
async fn a_held_lease_that_is_damaged_is_named_by_every_verb() {
    let (server, store) = fresh().await;
    let key = "leasehold:{job}:lease";
    let line = "0123456789abcdef 0000000000000 ---------------- ----------------\n";
    for damage in [
        &["SET", key, ""][..],
        &["SET", key, "me", "PX", "30000"],
        &["HSET", key, "counter", "12"],
        &["SET", key, "{\"v\":1,\"fence\":1}"],
        &["SET", key, line],
        &["SET", key, &format!("{line} nonsense")],
        &["SET", key, "held by \u{ff}"],
        &["SETRANGE", key, "0", "no version at all"],
        &["SETRANGE", key, "17", "tomorrow"],
        &["RPUSH", key, "a list"],
    ] {
        server.cli(&["FLUSHALL"]);
        let claim = win(&store, "job").await.claim;
        if matches!(damage[0], "RPUSH" | "HSET") {
            server.cli(&["DEL", key]);
        }
        server.cli(damage);
        let before = server.cli(&["DUMP", key]);
        let corrupt = |kind: &StoreErrorKind| matches!(kind, StoreErrorKind::Corrupt { key: named, .. } if **named == *key);

        assert!(corrupt(&refused(store.acquire(&request("job", "other")).await)), "{damage:?}");
        match store.release(&claim, &ReleaseOptions::default()).await {
            Release::Refused(error) => assert!(corrupt(error.kind()), "{damage:?}: {error}"),
            other => panic!("{damage:?}: {other:?}"),
        }
        match store.force_release(&lease("job"), &replica("ops"), "to see").await {
            Force::Refused(error) => assert!(corrupt(error.kind()), "{damage:?}: {error}"),
            other => panic!("{damage:?}: {other:?}"),
        }
        assert!(corrupt(store.inspect(&lease("job")).await.unwrap_err().kind()), "{damage:?}");
        let listed = store.list("").await.unwrap();
        assert!(matches!(&listed[..], [Err(error)] if corrupt(error.kind())), "{damage:?}: {listed:?}");
        match renew(&store, &claim).await {
            Renew::Refused(error) => assert!(corrupt(error.kind()), "{damage:?}: {error}"),
            other => panic!("{damage:?}: {other:?}"),
        }
        assert_eq!(server.cli(&["DUMP", key]), before, "{damage:?}");
        assert_eq!(keys(&server), [key]);
    }
}
