//! Requests that wait together travel together, and each still has an outcome of its own.

use crate::common::{
    TTL, acquire_all, behind_a_proxy, calls, exists, fresh, lease, numbered, open, refused, release, request,
    win_all, won,
};
use futures_util::future::join_all;
use leasehold_core::{Acquire, LeaseStore, Predecessor, Roster, StoreErrorKind};
use leasehold_testkit::{
    faults::Framing,
    redis::{Flavour, Redis, RedisServer},
    steps::candidacy,
};

crate::common::on_each_version!(
    a_crowd_shares_its_scripts,
    a_bad_entry_fails_no_other,
    a_full_server_grants_nothing_in_a_batch
);

/// The first two callers of a crowd go alone.
async fn in_three_scripts<T>(server: &RedisServer, crowd: impl Future<Output = T>) -> T {
    let before = calls(server, "evalsha");
    let answers = crowd.await;
    assert_eq!(calls(server, "evalsha") - before, 3, "{}", std::any::type_name::<T>());
    answers
}

async fn a_crowd_shares_its_scripts(flavour: Flavour) {
    let server = Redis::new().flavour(flavour).start().await.unwrap();
    let (store, names) = (open(&server.url()).await, numbered("order", 50));
    // A listing waits for the probe for shards, before which a crowd goes singly.
    store.list("").await.unwrap();
    let held = in_three_scripts(&server, win_all(&store, &names)).await;
    let reads = join_all(held.iter().map(|held| store.inspect(&held.claim.name)));
    for (record, held) in in_three_scripts(&server, reads).await.into_iter().zip(&held) {
        assert_eq!(record.unwrap().claim(), Some(&held.claim));
    }
    let waiters: Vec<_> = names.iter().map(|name| (candidacy(name, "me"), TTL)).collect();
    let before = calls(&server, "evalsha");
    store.announce_all(&waiters).await.unwrap();
    assert_eq!(calls(&server, "evalsha") - before, 1);
    let lists = join_all(waiters.iter().map(|(waiter, _)| store.candidates(&waiter.name)));
    for (listed, (waiter, _)) in in_three_scripts(&server, lists).await.into_iter().zip(&waiters) {
        assert_eq!(listed.unwrap(), std::slice::from_ref(waiter));
    }
    in_three_scripts(&server, join_all(waiters.iter().map(|(waiter, _)| store.withdraw(waiter)))).await;
    in_three_scripts(&server, join_all(held.iter().map(|held| release(&store, &held.claim)))).await;
    assert_eq!(store.candidates(&lease("order 49")).await.unwrap(), []);
    assert_eq!(store.inspect(&lease("order 49")).await.unwrap().claim(), None);
}

async fn a_bad_entry_fails_no_other(flavour: Flavour) {
    let server = Redis::new().flavour(flavour).start().await.unwrap();
    server.cli(&["HSET", "leasehold:{typed 7}:lease", "a", "b"]);
    server.cli(&["SET", "leasehold:{garbled 7}:lease", "garbage"]);
    // The random keys of the probe begin with a hex digit, and must be allowed.
    let rights = ["~leasehold:[^{]*", "~leasehold:{[^r]*", "~leasehold:{refused?[^7]*", "&*", "+@all"];
    server.cli(&[&["ACL", "SETUSER", "lh", "on", ">pw"], &rights[..]].concat());
    let store = open(&format!("redis://lh:pw@{}", server.addr())).await;
    store.list("").await.unwrap();
    for prefix in ["typed", "garbled", "refused"] {
        let mut answers = acquire_all(&store, &numbered(prefix, 50)).await;
        match refused(answers.remove(7)) {
            StoreErrorKind::Corrupt { key, .. } => {
                assert_eq!(*key, format!("leasehold:{{{prefix} 7}}:lease"));
            }
            kind => assert_eq!((prefix, kind), ("refused", StoreErrorKind::Denied)),
        }
        assert!(answers.iter().all(|answer| matches!(answer, Acquire::Granted(_))), "{answers:?}");
    }
}

/// A release and a deletion succeed there, and after them the server would accept any write of the same script.
async fn a_full_server_grants_nothing_in_a_batch(flavour: Flavour) {
    let server = Redis::new().flavour(flavour).start().await.unwrap();
    let (store, new) = (open(&server.url()).await, numbered("new", 50));
    let held = win_all(&store, &numbered("held", 50)).await;
    let waiters: Vec<_> = new.iter().map(|name| (candidacy(name, "me"), TTL)).collect();
    store.announce_all(&waiters).await.unwrap();
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    let releases = join_all(held.iter().map(|held| release(&store, &held.claim)));
    let (_, after_releases) = tokio::join!(releases, acquire_all(&store, &new));
    let withdrawals = join_all(waiters.iter().map(async |(waiter, _)| store.withdraw(waiter).await.unwrap()));
    let (_, after_withdrawals) = tokio::join!(withdrawals, acquire_all(&store, &new));
    for answer in after_releases.into_iter().chain(after_withdrawals) {
        assert_eq!(refused(answer), StoreErrorKind::Full);
    }
}

#[tokio::test]
async fn a_batch_whose_reply_is_lost_grants_each_lease_once() {
    let (server, proxy, store) = behind_a_proxy(Framing::Resp).await;
    store.list("").await.unwrap();
    win_all(&store, &numbered("first", 50)).await;
    win_all(&open(&server.url()).await, &["order 7".to_owned()]).await;
    proxy.lose_reply_to(1, "order 49");
    let mut answers = acquire_all(&store, &numbered("order", 50)).await;
    assert_eq!(proxy.broken(), 1);
    // It cannot tell whether its first try was granted, and then taken over.
    assert!(matches!(answers.remove(7), Acquire::Unknown(_)), "I7");
    for answer in answers {
        assert_eq!(won(answer).predecessor, Predecessor::None);
    }
}

#[tokio::test]
async fn the_caller_that_began_a_batch_may_give_up() {
    let (server, store) = fresh().await;
    let requests: Vec<_> = numbered("order", 50).iter().map(|name| request(name, "me")).collect();
    let mut asking: Vec<_> = requests.iter().map(|request| store.acquire(request)).collect();
    for acquire in &mut asking {
        assert!(futures_util::FutureExt::now_or_never(acquire).is_none());
    }
    drop(asking.remove(2));
    join_all(asking).await.into_iter().for_each(|answer| drop(won(answer)));
    assert!(!exists(&server, "leasehold:{order 2}:lease"));
}
