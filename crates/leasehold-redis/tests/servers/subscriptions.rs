//! What is heard, and what happens when it is not.

mod apart;
mod lifetime;
mod lost;
pub(crate) mod polls;
pub(crate) mod sessions;

use crate::common::{PATIENCE, calls, lease, open, release, two_stores, win, with_session, won};
use leasehold_core::{LeaseRecord, LeaseState, LeaseStore, Predecessor, Renew, Scope, Watch, WatchEvent};
use leasehold_redis::RedisStore;
use leasehold_testkit::{
    redis::{Redis, RedisServer},
    steps::until,
};
use tokio::time::timeout;

/// The connections on which a server publishes something: by their ids, which are never used again.
fn listeners(server: &RedisServer) -> Vec<String> {
    let list = server.cli(&["CLIENT", "LIST", "TYPE", "pubsub"]).text();
    list.lines().filter_map(|line| Some(line.split(' ').next()?.to_owned())).collect()
}

pub(crate) async fn next(watch: &mut Watch) -> WatchEvent {
    timeout(PATIENCE, watch.next()).await.expect("an event").expect("an open watch")
}

async fn trouble(watch: &mut Watch) {
    while !matches!(next(watch).await, WatchEvent::Trouble(_)) {}
}

/// Reads a watch until a lease is vacant, which must be for a crash.
async fn crashed(watch: &mut Watch) -> LeaseRecord {
    let told = until(watch, |record| record.state == LeaseState::Vacant).await;
    assert!(matches!(told.predecessor, Predecessor::Crashed(_)), "{told:?}");
    told
}

/// A watch that has shown so many leases as held.
async fn watch_held(store: &RedisStore, scope: Scope, count: usize) -> Watch {
    let mut watch = store.watch(scope).await.unwrap();
    for _ in 0..count {
        until(&mut watch, |record| record.claim().is_some()).await;
    }
    watch
}

/// B100: the subscription is cut; whatever happened meanwhile is read.
#[tokio::test]
async fn a_subscription_that_was_cut_is_made_again_and_nothing_stays_missed() {
    let (server, store, other) = two_stores().await;
    let mut watch = store.watch(Scope::Names(vec![lease("job")])).await.unwrap();
    // Nobody can subscribe, so that the change falls into the gap.
    server.cli(&["ACL", "SETUSER", "default", "resetchannels"]);
    server.cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    trouble(&mut watch).await;
    server.cli(&["ACL", "SETUSER", "default", "&leasehold:{job}:lease"]);
    let granted = win(&other, "job").await;
    let seen = until(&mut watch, |record| record.claim().is_some()).await;
    assert_eq!(seen.claim(), Some(&granted.claim));
    release(&other, &granted.claim).await;
    until(&mut watch, |record| record.state == LeaseState::Vacant).await;
}

/// A store may be opened on one runtime and used on another, which the first does not outlive.
#[test]
fn a_store_hears_on_after_the_runtime_that_opened_it_has_ended() {
    let runtime =
        || tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let lasting = runtime();
    let server = lasting.block_on(Redis::new().start()).unwrap();
    let first = runtime();
    let store = first.block_on(async {
        let store = open(&server.url()).await;
        let mut watch = store.watch(Scope::All).await.unwrap();
        let granted = win(&store, "job").await;
        until(&mut watch, |record| record.claim() == Some(&granted.claim)).await;
        release(&store, &granted.claim).await;
        store
    });
    drop(first);
    lasting.block_on(async {
        let mut watch = store.watch(Scope::All).await.unwrap();
        let granted = win(&store, "job").await;
        until(&mut watch, |record| record.claim() == Some(&granted.claim)).await;
        let seen = won(store.acquire(&with_session("seen")).await);
        assert!(matches!(crate::common::renew(&store, &seen.claim).await, Renew::Renewed { .. }));
    });
    let _entered = lasting.enter();
    drop(store);
}

/// A thousand watchers cost the server one message, and no question.
#[tokio::test]
async fn a_vacancy_costs_no_request_however_many_wait_for_it() {
    let (server, store, other) = two_stores().await;
    let granted = win(&other, "job").await;
    let mut watches = Vec::new();
    for _ in 0..1_000 {
        watches.push(watch_held(&store, Scope::Names(vec![lease("job")]), 1).await);
    }
    assert_eq!(
        server.cli(&["PUBSUB", "NUMSUB", "leasehold:{job}:lease"]).field("leasehold:{job}:lease"),
        Some("1".into())
    );
    server.cli(&["CONFIG", "RESETSTAT"]);
    release(&other, &granted.claim).await;
    for watch in &mut watches {
        until(watch, |record| record.state == LeaseState::Vacant).await;
    }
    assert_eq!(calls(&server, "evalsha"), 1, "only the release itself");
}
