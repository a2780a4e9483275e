//! A write that too few replicas have does not count when a second try finds it.

use super::Pair;
use crate::common::{lease, open, replica, request, round, win};
use leasehold_core::{
    Acquire, Admit, Fence, FenceChecks, LeaseStore, ResourceName, StoreErrorKind,
    schedule::{Author, Definition, Ledger, Ledgers, Missed, Overlap, Promise, Slot, Timetable, change},
};
use leasehold_testkit::{faults::Proxy, steps::eventually};
use std::time::Duration;

#[tokio::test]
async fn a_slot_is_claimed_only_when_the_replica_has_the_claim() {
    let definition = Definition {
        revision: 0,
        timetable: Timetable::every(Duration::from_secs(60)).unwrap(),
        promise: Promise::AtMostOnce,
        missed: Missed::RunLatest,
        overlap: Overlap::Skip,
        pause_after: None,
    };
    let author = Author { replica: replica("me"), fence: Fence::FIRST, lane: 0, now: Slot::from_unix(60) };
    let first = || Ledger::new(definition.clone(), Slot::from_unix(0));
    let pair = Pair::new().await;
    pair.cut();
    let error =
        change(&pair.careful, &lease("lost"), None, first, |ledger| ledger.begin(&author)).await.unwrap_err();
    assert!(matches!(error.kind(), StoreErrorKind::NotWriting(_)), "{error}");

    let (store, name) =
        (open(&format!("{}?wait=1&wait_timeout=2s", pair.primary.url())).await, lease("late"));
    let healing = async {
        let mut versions = std::collections::HashSet::new();
        eventually("it is written again", async || {
            versions.extend(pair.plain.ledger(&name).await.unwrap().map(|stored| stored.version));
            versions.len() == 2
        })
        .await;
        pair.cable.heal();
    };
    let (claimed, ()) =
        tokio::join!(change(&store, &name, None, first, |ledger| ledger.begin(&author).0), healing);
    assert_eq!(claimed.unwrap().0.map(|begun| (begun.slot, begun.attempt)), Some((author.now, 1)));
    assert_eq!(pair.replica.cli(&["EXISTS", "leasehold:{late}:schedule"]).number(), Some(1));
}

#[tokio::test]
async fn a_grant_whose_reply_was_lost_needs_the_replica_too() {
    let pair = Pair::new().await;
    let proxy = Proxy::start(pair.primary.addr()).await.unwrap();
    let store = open(&format!("redis://{}?wait=1&wait_timeout=50ms", proxy.addr())).await;
    pair.cut();
    // Opens the connection that waits, so that the next reply is that of a grant.
    assert!(matches!(store.acquire(&request("warm", "me")).await, Acquire::Refused(_)));
    proxy.lose_reply(1);
    let wanted = request("job", "me");
    assert!(matches!(store.acquire(&wanted).await, Acquire::Unknown(_)));
    assert!(matches!(store.acquire(&wanted).await, Acquire::Refused(_)));
    round(&pair.plain, "job").await;
}

#[tokio::test]
async fn marks_and_gates_need_the_replica_at_every_try() {
    let pair = Pair::new().await;
    let (claim, disk) = (win(&pair.plain, "job").await.claim, ResourceName::new("disk").unwrap());
    pair.cut();
    for _ in 0..2 {
        let answer = pair.careful.admit(&disk, &claim.name, claim.fence).await;
        assert!(matches!(answer, Admit::Unknown(_)), "{answer:?}");
        assert!(pair.careful.hold_gate(&disk, &claim.name, claim.fence).await.is_err());
    }
    pair.whole().await;
    let _gate = pair.slow.hold_gate(&disk, &claim.name, claim.fence).await.unwrap();
    assert_eq!(
        pair.replica.cli(&["EXISTS", "leasehold:{job}:gate", "leasehold:{job}:fence:disk"]).number(),
        Some(2)
    );
}
