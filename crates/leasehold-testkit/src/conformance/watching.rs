//! Conformance cases for watches (rule 7), which report the states of leases, including vacancy.
//!
//! The rules are listed in [`leasehold_core::store`].

use super::subject::Subject;
use crate::{
    fixtures::{lease, replica, won},
    stepper::Stepper,
};
use leasehold_core::{
    EndReason, Force, LeaseRecord, LeaseState, NameSet, ReleaseOptions, Scope, Watch, WatchEvent,
};

pub(super) async fn rule_07_the_present_states_come_first(s: Subject) {
    let claim = s.win("held", "a").await.claim;
    let released = s.win("released", "a").await.claim;
    s.release(&released).await;
    let mut watch = s.other.watch(Scope::All).await.expect("watch");
    let mut seen = [next_state(&s, &mut watch).await, next_state(&s, &mut watch).await];
    seen.sort_by(|a, b| a.name.cmp(&b.name));
    assert_eq!(seen[0].claim(), Some(&claim));
    assert_eq!((seen[1].claim(), seen[1].counter), (None, Some(released.fence)));
}

/// The watch uses the other handle, as another process would.
pub(super) async fn rule_07_every_change_is_told_vacancy_too(s: Subject) {
    let mut watch = s.other.watch(Scope::All).await.expect("watch");
    let first = s.win("feed", "a").await.claim;
    wait_for_state(&s, &mut watch, |seen| seen.claim() == Some(&first)).await;
    s.release(&first).await;
    let vacant = wait_for_state(&s, &mut watch, |seen| seen.state == LeaseState::Vacant).await;
    assert_eq!((vacant.counter, vacant.predecessor.end_reason()), (Some(first.fence), EndReason::Released));

    let second = s.win("feed", "b").await.claim;
    wait_for_state(&s, &mut watch, |seen| seen.claim() == Some(&second)).await;
    let successor = replica("c");
    // Release the lease with a reservation for the successor.
    let handoff = ReleaseOptions { successor: Some((successor.clone(), s.ttl)), ..ReleaseOptions::default() };
    s.part(&second, &handoff).await;
    let is_reserved_for_successor = |seen: &LeaseRecord| match &seen.state {
        LeaseState::Reserved { successor: reserved_for, .. } => *reserved_for == successor,
        _ => false,
    };
    wait_for_state(&s, &mut watch, is_reserved_for_successor).await;

    let third = won(s.store.acquire(&s.request("feed", "c")).await).claim;
    wait_for_state(&s, &mut watch, |seen| seen.claim() == Some(&third)).await;
    let answer = s.store.force_release(&lease("feed"), &replica("ops"), "test").await;
    assert!(matches!(answer, Force::Forced { .. }), "{answer:?}");
    wait_for_state(&s, &mut watch, |seen| {
        seen.predecessor.end_reason() == EndReason::Forced && seen.claim().is_none()
    })
    .await;
}

pub(super) async fn rule_07_a_watch_sees_its_names_only(s: Subject) {
    let _ = s.win("feed/2", "a").await;
    let mut watch = s.other.watch(Scope::Names(vec![lease("feed"), lease("other")])).await.expect("watch");
    let _ = s.win("feed/", "a").await;
    let _ = s.win("Feed", "a").await;
    let watched = s.win("feed", "a").await.claim;
    let seen = next_state(&s, &mut watch).await;
    assert_eq!(seen.claim(), Some(&watched), "leases with similar names must not be reported");
    // The watch also covers its second name, which did not exist when the watch began.
    let other = s.win("other", "a").await.claim;
    wait_for_state(&s, &mut watch, |seen| seen.claim() == Some(&other)).await;
}

pub(super) async fn rule_07_a_live_watch_follows_names_that_come_and_go(s: Subject) {
    let names = NameSet::default();
    let mut watch = s.other.watch(Scope::Live(names.clone())).await.expect("watch");
    for name in ["one", "two"] {
        let claim = s.win(name, "a").await.claim;
        names.insert(lease(name));
        let answer = s.store.force_release(&lease(name), &replica("ops"), "test").await;
        assert!(matches!(answer, Force::Forced { .. }), "{answer:?}");
        let has_no_holder = |seen: &LeaseRecord| seen.name == lease(name) && seen.claim().is_none();
        let seen = wait_for_state(&s, &mut watch, has_no_holder).await;
        assert_eq!((seen.counter, seen.predecessor.end_reason()), (Some(claim.fence), EndReason::Forced));
    }
    // Once the watch reports a name that was added after a removal, it must no longer report the removed
    // name.
    names.remove(&lease("one"));
    names.insert(lease("three"));
    let third = s.win("three", "a").await.claim;
    wait_for_state(&s, &mut watch, |seen| seen.claim() == Some(&third)).await;
    let _ = s.win("one", "b").await;
    let unwatched = s.win("four", "b").await.claim;
    let watched = s.win("two", "b").await.claim;
    // A store that polls may repeat what it has reported: that `three` is held, or that `two` is vacant.
    let is_repeat = |seen: &LeaseRecord| {
        seen.name == lease("three") || (seen.name == lease("two") && seen.claim().is_none())
    };
    let seen = wait_for_state(&s, &mut watch, |seen| !is_repeat(seen)).await;
    assert_eq!(seen.claim(), Some(&watched), "unwatched claims such as {unwatched} must not be reported");
}

pub(super) async fn rule_07_a_dropped_wait_loses_nothing(s: Subject) {
    let mut watch = s.store.watch(Scope::Names(vec![lease("feed")])).await.expect("watch");
    for n in 0..4 {
        // Cancel `next` while it is pending, as `select!` would.
        while let Some(repeated) = Stepper::allowing(1).run(watch.next()).await {
            // A store that polls may report the vacancy again.
            assert!(
                matches!(&repeated, Some(WatchEvent::State(seen)) if seen.claim().is_none()),
                "{repeated:?}"
            );
        }
        let claim = s.win("feed", &format!("replica {n}")).await.claim;
        wait_for_state(&s, &mut watch, |seen| seen.claim() == Some(&claim)).await;
        s.release(&claim).await;
        wait_for_state(&s, &mut watch, |seen| seen.claim().is_none()).await;
    }
    // The store must stay usable after the watch is dropped.
    drop(watch);
    let _ = s.win("feed", "after").await;
}

async fn next_state(s: &Subject, watch: &mut Watch) -> LeaseRecord {
    wait_for_state(s, watch, |_| true).await
}

/// Waits for the first state for which `predicate` holds. Earlier states are not checked, because a store may
/// coalesce them.
async fn wait_for_state(
    s: &Subject,
    watch: &mut Watch,
    predicate: impl Fn(&LeaseRecord) -> bool,
) -> LeaseRecord {
    let mut last = None;
    let search = async {
        loop {
            match watch.next().await.expect("the watch goes on as long as its store") {
                WatchEvent::State(record) if predicate(&record) => return record,
                WatchEvent::State(record) => last = Some(record),
                WatchEvent::Trouble(error) => panic!("the store has trouble: {error}"),
            }
        }
    };
    match tokio::time::timeout(s.patience, search).await {
        Ok(record) => record,
        Err(_) => panic!("the state was not seen within {:?}; the last one seen was {last:?}", s.patience),
    }
}
