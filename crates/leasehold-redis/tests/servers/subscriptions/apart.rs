//! What fails for one must not fail for others.

use super::{listeners, next, until};
use crate::common::{eventually, fresh, lease, open, release, replica, request, two_stores, win, won};
use leasehold_core::{AcquireRequest, LeaseState, LeaseStore, Messages, Scope, StoreErrorKind, WatchEvent};
use leasehold_testkit::steps::message;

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
