//! Who is woken by what, over processes.

use crate::support::{
    AHEAD, LONG, Part, beside, counted_request, fresh, home, lease, open, polling, raw, release, request,
    until, won,
};
use leasehold_core::{LeaseStore, Renewal, Scope};
use leasehold_sqlite::SqliteStore;
use std::time::{Duration, SystemTime};

/// A store that would notice nothing by itself for a minute: whatever it sees before, an event told.
async fn unobservant(path: &std::path::Path) -> SqliteStore {
    polling(path, Duration::from_secs(60)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn events_alone_tell_every_change_of_hands() {
    let (_dir, path) = home();
    let (store, other) = (open(&path).await, unobservant(&path).await);
    let mut watch = other.watch(Scope::Names(vec![lease("feed")])).await.unwrap();
    // Several times: a subscription that is used up by its first event is none (B98).
    for round in 1..=20 {
        let claim = won(store.acquire(&counted_request("feed", "a")).await).claim;
        assert_eq!(claim.fence.get(), AHEAD + round);
        until(&mut watch, |record| record.claim() == Some(&claim)).await;
        release(&store, &claim).await;
        let seen = until(&mut watch, |record| record.claim().is_none()).await;
        assert_eq!(seen.predecessor.fence(), Some(claim.fence));
    }
}

/// An idle candidate reads nothing and writes nothing, whatever the holder does.
#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_wakes_nobody() {
    let (_dir, path, store) = fresh().await;
    let claim = won(store.acquire(&request("feed", "a")).await).claim;
    let wake = std::fs::File::open(beside(&path, "-wake")).unwrap();
    // The time is far in the past, because writes within one tick of the kernel's clock get the same time.
    let before = SystemTime::UNIX_EPOCH;
    wake.set_modified(before).unwrap();
    let last_write = || wake.metadata().unwrap().modified().unwrap();
    for _ in 0..20 {
        let renewed = store.renew(&[Renewal { claim: claim.clone(), ttl: LONG }]).await;
        assert!(matches!(renewed[..], [leasehold_core::Renew::Renewed { .. }]), "{renewed:?}");
    }
    assert_eq!(last_write(), before);
    release(&store, &claim).await;
    assert_ne!(last_write(), before, "a release does");
}

/// B98 (b): the record changes by other means, and no event tells.
#[tokio::test(flavor = "multi_thread")]
async fn the_safety_poll_finds_what_no_event_told() {
    let (_dir, path) = home();
    let store = polling(&path, Duration::from_millis(10)).await;
    let claim = won(store.acquire(&request("feed", "a")).await).claim;
    won(store.acquire(&request("other duty", "a")).await);
    let mut watch = store.watch(Scope::All).await.unwrap();
    until(&mut watch, |record| record.claim() == Some(&claim)).await;
    raw(&path)
        .execute_batch("UPDATE entry SET value = json_remove(value, '$.owner') WHERE name = 'feed'")
        .unwrap();
    let seen = until(&mut watch, |record| record.name == lease("feed")).await;
    assert_eq!((seen.claim(), seen.counter), (None, Some(claim.fence)));
    raw(&path).execute_batch("DELETE FROM entry WHERE name = 'other duty'").unwrap();
    let seen =
        until(&mut watch, |record| record.name == lease("other duty") && record.claim().is_none()).await;
    assert_eq!(seen.counter, None, "nothing is known of it any more");
}

/// The file by which processes wake each other is made again when somebody removes it.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_wake_file_is_missed_for_one_safety_poll_at_most() {
    let (_dir, path) = home();
    let observant = || polling(&path, Duration::from_millis(10));
    let (store, other) = (observant().await, observant().await);
    let mut watch = other.watch(Scope::All).await.unwrap();
    for round in 0..3 {
        let claim = won(store.acquire(&request("feed", "a")).await).claim;
        until(&mut watch, |record| record.claim() == Some(&claim)).await;
        std::fs::remove_file(beside(&path, "-wake")).unwrap();
        if round == 1 {
            std::fs::remove_dir_all(beside(&path, "-sessions")).unwrap();
        }
        release(&store, &claim).await;
        until(&mut watch, |record| record.claim().is_none()).await;
        crate::support::eventually("the file is back", async || beside(&path, "-wake").exists()).await;
    }
}

/// Linux gives a user few listeners, and a crowd of processes may have used them up.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs namespaces"]
async fn a_process_that_gets_no_events_still_wakes() {
    let (_dir, path, store) = fresh().await;
    let claim = won(store.acquire(&counted_request("feed", "a")).await).claim;
    leasehold_testkit::needs::namespaces(&["--user", "--map-root-user"]);
    let mut command = std::process::Command::new("unshare");
    let script = "echo 0 > /proc/sys/user/max_inotify_instances && exec \"$@\"";
    command
        .args(["--user", "--map-root-user", "sh", "-c", script, "sh"])
        .arg(std::env::current_exe().unwrap());
    let mut waiter = Part::of(command, "wait", &path, "feed b");
    assert_eq!(waiter.says().await, "no-events", "its doctor says so");
    assert_eq!(waiter.says().await, "waiting");
    release(&store, &claim).await;
    assert_eq!(waiter.says().await, format!("granted {} released", AHEAD + 2));
    waiter.end().await;
}
