//! Many candidates, in one process and in several.

use crate::support::{AHEAD, Part, fresh, home, lease, open, raw, request, won};
use leasehold_core::{
    Acquire, LeaseStore, Scope,
    driver::{Collection, Condition, Driver, Key, Selection, Swap, Swapped},
};
use leasehold_testkit::{Stepper, steps::within};
use std::collections::BTreeSet;

/// Invariants I2 and I3, over processes that all say to be the same replica (a common mistake in
/// deployments).
#[tokio::test(flavor = "multi_thread")]
async fn processes_that_share_a_replica_id_share_no_fence() {
    let (_dir, path) = home();
    let mut parts: Vec<_> = (0..3).map(|_| Part::start("contend", &path, "feed 20")).collect();
    let mut all = BTreeSet::new();
    for part in &mut parts {
        let fences: Vec<u64> = part.says().await.split(',').map(|fence| fence.parse().unwrap()).collect();
        assert!(fences.is_sorted(), "I2: {fences:?}");
        all.extend(fences);
    }
    // Each of the sixty terms had a fence of its own, and no other term took place.
    assert_eq!(all, (AHEAD + 1..=AHEAD + 60).collect());
    for part in parts {
        part.end().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_crowd_writes_nothing() {
    let (_dir, path, store) = fresh().await;
    won(store.acquire(&request("feed", "leader")).await);
    let others = raw(&path);
    let commits_seen = || others.query_row("PRAGMA data_version", (), |row| row.get::<_, i64>(0)).unwrap();
    let before = commits_seen();
    let mut watches = Vec::new();
    for n in 0..200 {
        watches.push(store.watch(Scope::Names(vec![lease("feed")])).await.unwrap());
        assert!(matches!(store.acquire(&request("feed", &format!("candidate {n}"))).await, Acquire::Held(_)));
    }
    assert_eq!(commits_seen(), before, "a request that meets a living claim changes nothing");
}

/// Invariant I2 over processes that are killed in the middle of whatever they are doing.
#[tokio::test(flavor = "multi_thread")]
async fn killed_processes_leave_whole_changes_behind() {
    let (_dir, path) = home();
    let mut highest = 0;
    for round in 0..8 {
        let mut churner = Part::start("churn", &path, "feed");
        for _ in 0..=round * 3 {
            let fence: u64 = churner.says().await.parse().unwrap();
            assert!(fence > highest, "I2: {fence} after {highest}");
            highest = fence;
        }
        churner.kill();
        churner.end_killed().await;
    }
    let store = open(&path).await;
    let record = store.inspect(&lease("feed")).await.unwrap();
    assert!(record.claim().is_none(), "its session has ended: {record:?}");
    let next = won(store.acquire(&request("feed", "survivor")).await).claim.fence;
    assert!(next.get() > highest, "I2");
    let findings = store.diagnose().await.unwrap();
    assert!(findings.iter().all(|f| f.code != "corrupt" && f.code != "damaged-leases"), "{findings:?}");
}

/// How many commits the write-ahead log has. The last page that a commit writes tells the size of the file in
/// pages, the others zero.
fn commits(path: &std::path::Path) -> usize {
    let log = std::fs::read(path.with_extension("db-wal")).unwrap();
    let number = |at: usize| u32::from_be_bytes(log[at..at + 4].try_into().unwrap());
    let page = number(8) as usize;
    (32..log.len()).step_by(24 + page).filter(|frame| number(frame + 4) != 0).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_that_wait_together_share_a_commit_and_those_that_were_given_up_are_left_out() {
    let (_dir, path, store) = fresh().await;
    let lock = Part::locking(&path).await;
    let before = commits(&path);
    let create = |n| [Swap::put(Key::lease(&lease(&format!("lease {n}"))), Condition::Absent, "", None)];
    let swaps: Vec<_> = (0..110).map(create).collect();
    let mut changes: Vec<_> =
        swaps.iter().map(|swap| Box::pin(store.driver().compare_and_swap(swap))).collect();
    // The first poll queues a change.
    for change in &mut changes {
        assert!(Stepper::allowing(1).run(change).await.is_none());
    }
    changes.truncate(100);
    lock.end().await;
    for change in changes {
        assert!(matches!(within(change).await[..], [Ok(Swapped::Done(_))]));
    }
    assert_eq!(store.driver().list(Collection::Lease, Selection::Prefix("")).await.unwrap().len(), 100);
    // There is one commit for the changes that were queued when the writer began to wait, and one for the
    // others.
    let commits = commits(&path) - before;
    assert!(commits <= 2, "{commits} commits for 100 leases");
}
