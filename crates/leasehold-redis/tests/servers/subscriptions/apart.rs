//! What fails for one must not fail for others.

use super::{listeners, next, until};
use crate::common::{
    eventually, fresh, lease, numbered, open, release, replica, request, two_stores, win, win_all, won,
};
use leasehold_core::{
    AcquireRequest, Claim, LeaseState, LeaseStore, Messages, NameSet, Renew, Scope, StoreErrorKind, Watch,
    WatchEvent,
};
use leasehold_redis::RedisStore;
use leasehold_testkit::{redis::RedisServer, steps::message};

#[tokio::test]
async fn an_inbox_that_cannot_be_read_costs_nobody_a_watch_or_a_session() {
    let (server, store, other) = two_stores().await;
    let _held = won(store.acquire(&AcquireRequest { crash_witness: true, ..request("seen", "me") }).await);
    let mut watch = store.watch(Scope::Names(vec![lease("job")])).await.unwrap();
    let mut good = store.inbox(&replica("good")).await.unwrap();
    let mut bad = store.inbox(&replica("bad")).await.unwrap();
    for broken in ["bad", "worse"] {
        server.cli(&["SET", &format!("leasehold:{{{broken}}}:message"), "of another kind"]);
    }
    let error = store.inbox(&replica("worse")).await.unwrap_err();
    assert!(matches!(error.kind(), StoreErrorKind::Corrupt { .. }), "{error}");
    let before = listeners(&server);
    for _ in 0..5 {
        server.cli(&["PUBLISH", "leasehold:{bad}:message", ""]);
        let granted = win(&other, "job").await;
        let WatchEvent::State(seen) = next(&mut watch).await else { panic!("no trouble of ours") };
        assert_eq!(seen.claim(), Some(&granted.claim));
        release(&other, &granted.claim).await;
        let WatchEvent::State(seen) = next(&mut watch).await else { panic!("no trouble of ours") };
        assert_eq!(seen.state, LeaseState::Vacant);
        other.send(&replica("good"), &message("hello")).await.unwrap();
        assert_eq!(good.next().await, Some(message("hello")));
    }
    assert_eq!(listeners(&server), before, "still the same connection");
    assert_eq!(
        server.cli(&["GET", "leasehold:{bad}:message"]).text(),
        "of another kind",
        "it was left as it is"
    );
    // Once repaired, it is an inbox as any other.
    server.cli(&["DEL", "leasehold:{bad}:message"]);
    other.send(&replica("bad"), &message("hello")).await.unwrap();
    assert_eq!(bad.next().await, Some(message("hello")));
}

#[tokio::test]
async fn a_watch_that_is_refused_costs_the_others_nothing() {
    let (server, other) = fresh().await;
    let rights =
        ["ACL", "SETUSER", "one", "on", ">secret", "~*", "+@all", "resetchannels", "&leasehold:{job}:*"];
    server.cli(&rights);
    let store = open(&format!("redis://one:secret@{}", server.addr())).await;
    let mut watch = store.watch(Scope::Names(vec![lease("job")])).await.unwrap();
    let before = listeners(&server);
    for _ in 0..3 {
        // These two share one update of the subscription.
        let named = |name| store.watch(Scope::Names(vec![lease(name)]));
        let (again, refused) = tokio::join!(named("job"), named("other"));
        let (mut again, error) = (again.unwrap(), refused.unwrap_err());
        assert_eq!(*error.kind(), StoreErrorKind::Denied, "{error}");
        // Its pattern is refused too, so it polls.
        let mut all = store.watch(Scope::All).await.unwrap();
        let heard = server.cli(&["PUBLISH", "leasehold:{job}:lease", ""]);
        assert_eq!(heard.number(), Some(1), "the other watch still has its channel");
        let granted = win(&other, "job").await;
        loop {
            let WatchEvent::State(seen) = next(&mut watch).await else { panic!("no trouble of ours") };
            if seen.claim() == Some(&granted.claim) {
                break;
            }
        }
        until(&mut again, |record| record.claim() == Some(&granted.claim)).await;
        until(&mut all, |record| record.claim() == Some(&granted.claim)).await;
        release(&other, &granted.claim).await;
    }
    assert_eq!(listeners(&server), before, "still the same connection");
}

fn set_rights(server: &RedisServer, rights: &str) {
    let line = format!("ACL SETUSER one on >secret +@all {rights}");
    assert_eq!(server.cli(&line.split(' ').collect::<Vec<_>>()).text(), "OK");
}

/// A store whose rights the test changes.
async fn restricted(server: &RedisServer, rights: &str) -> RedisStore {
    set_rights(server, rights);
    open(&format!("redis://one:secret@{}", server.addr())).await
}

/// Waits until so many leases have a subscriber.
async fn subscribed(server: &RedisServer, count: usize) {
    let channels = || server.cli(&["PUBSUB", "CHANNELS", "*:lease"]).text().matches(":lease").count();
    eventually("the channels are subscribed", async || channels() == count).await;
}

fn is_denial(event: &WatchEvent) -> bool {
    matches!(event, WatchEvent::Trouble(error) if *error.kind() == StoreErrorKind::Denied)
}

async fn denied(watch: &mut Watch) {
    while !is_denial(&next(watch).await) {}
}

/// The server ends the connection when it revokes a channel, which is trouble for every watch.
async fn shown_without_denial(watch: &mut Watch, claim: &Claim) {
    loop {
        match next(watch).await {
            WatchEvent::State(seen) if seen.claim() == Some(claim) => return,
            event => assert!(!is_denial(&event), "{event:?}"),
        }
    }
}

#[tokio::test]
async fn a_channel_that_is_revoked_troubles_only_its_own_watch() {
    let (server, other) = fresh().await;
    let store = restricted(&server, "~* &*").await;
    let named = |name| store.watch(Scope::Names(vec![lease(name)]));
    let (mut watch, mut revoked) = (named("job").await.unwrap(), named("other").await.unwrap());
    let mut inbox = store.inbox(&replica("me")).await.unwrap();
    set_rights(&server, "resetchannels &leasehold:{job}:*");
    denied(&mut revoked).await;
    subscribed(&server, 1).await;
    shown_without_denial(&mut watch, &win(&other, "job").await.claim).await;

    // What has no channel is polled.
    let granted = win(&other, "other").await;
    until(&mut revoked, |record| record.claim() == Some(&granted.claim)).await;
    other.send(&replica("me"), &message("hello")).await.unwrap();
    assert_eq!(crate::common::within(inbox.next()).await, Some(message("hello")));

    assert_eq!(*named("other").await.unwrap_err().kind(), StoreErrorKind::Denied);
    set_rights(&server, "allchannels");
    let _again = named("other").await.expect("an earlier refusal does not count");
    subscribed(&server, 2).await;
}

#[tokio::test]
async fn refused_names_that_join_a_live_scope_cost_no_other_its_channel() {
    // With many, the search for the refused ones is given up, and is continued later.
    for refused in [1, 300] {
        let (server, other) = fresh().await;
        let store = restricted(&server, "~* resetchannels &leasehold:{job*").await;
        let names = NameSet::default();
        let mut live = store.watch(Scope::Live(names.clone())).await.unwrap();
        let mut watch = store.watch(Scope::Names(vec![lease("job")])).await.unwrap();
        for name in numbered("other", refused).iter().chain(&numbered("job", 100)) {
            names.insert(lease(name));
        }
        denied(&mut live).await;
        subscribed(&server, 101).await;
        shown_without_denial(&mut watch, &win(&other, "job").await.claim).await;
        store.watch(Scope::Names(vec![lease("job later")])).await.unwrap();
        set_rights(&server, "allchannels");
        subscribed(&server, 101 + refused).await;
    }
}

#[tokio::test]
async fn a_key_that_is_revoked_costs_no_other_lease_its_watch_or_its_renewal() {
    let (server, _) = fresh().await;
    let store = restricted(&server, "~* &*").await;
    let held = win_all(&store, &["job".to_owned(), "other".to_owned()]).await;
    let named = |name| store.watch(Scope::Names(vec![lease(name)]));
    let (mut watch, mut revoked) = (named("job").await.unwrap(), named("other").await.unwrap());
    set_rights(&server, "resetkeys ~leasehold:{job}:*");
    let answers = store.renew(&held).await;
    assert!(matches!(answers[..], [Renew::Renewed { .. }, Renew::Refused(_)]), "{answers:?}");
    // Both leases are then read together.
    server.cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    denied(&mut revoked).await;
    shown_without_denial(&mut watch, &held[0].claim).await;
}

/// It is told once, whatever else happens, and again when it can be read.
#[tokio::test]
async fn a_damaged_lease_is_told_once_and_shown_when_it_is_repaired() {
    let (server, store, other) = two_stores().await;
    server.cli(&["SET", "leasehold:{bad}:lease", "?"]);
    let mut watch = store.watch(Scope::Names(vec![lease("bad"), lease("job")])).await.unwrap();
    let WatchEvent::Trouble(error) = next(&mut watch).await else { panic!("it is damaged") };
    assert!(matches!(error.kind(), StoreErrorKind::Corrupt { .. }), "{error}");
    assert_eq!(error.lease(), Some(&lease("bad")));
    let granted = win(&other, "job").await;
    let WatchEvent::State(seen) = next(&mut watch).await else { panic!("told before") };
    assert_eq!(seen.claim(), Some(&granted.claim));
    // The repair tells nobody: whoever waits finds it by looking again.
    let line = format!("0123456789abcdef {:013} ---------------- ----------------", 9_000_000_000_000_u64);
    let value = r#"{"v":1,"fence":1,"owner":{"successor":"somebody"}}"#;
    server.cli(&["SET", "leasehold:{bad}:lease", &format!("{line}\n{value}")]);
    let WatchEvent::State(seen) = next(&mut watch).await else { panic!("told before") };
    assert!(matches!(seen.state, LeaseState::Reserved { .. }), "{seen:?}");
}

/// B98: while one watch comes and goes, no other misses a change.
#[tokio::test]
async fn a_watch_of_everything_that_comes_and_goes_hides_nothing_from_another() {
    let (server, store, other) = two_stores().await;
    let mut watch = store.watch(Scope::Names(vec![lease("job")])).await.unwrap();
    let mut everything = Vec::new();
    for round in 0..100 {
        let (opened, granted) = tokio::join!(store.watch(Scope::All), win(&other, "job"));
        everything.push(opened.unwrap());
        until(&mut watch, |record| record.claim() == Some(&granted.claim)).await;
        if round % 10 == 9 {
            everything.clear();
        }
        let (swept, ()) =
            tokio::join!(store.watch(Scope::Names(vec![lease("another")])), release(&other, &granted.claim));
        until(&mut watch, |record| record.state == LeaseState::Vacant).await;
        drop(swept);
    }
    eventually("only what is watched is subscribed", async || {
        server.cli(&["PUBSUB", "NUMPAT"]).number() == Some(0)
    })
    .await;
}
