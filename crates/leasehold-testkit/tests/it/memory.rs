//! The memory store keeps the contract.

use leasehold_core::{
    AcquireRequest, BootClock, Clock, EndReason, LeaseStore, ManualClock, MemoryStore, Scope, SharedStore,
};
use leasehold_testkit::{
    FaultyStore,
    conformance::{Passing, RealTime, Subject, lease, real_expiry, replica, run_all, run_each, won},
    steps::{PATIENCE, request, until},
};
use std::{panic::catch_unwind, sync::Arc};

/// A subject that reaches this store through `front`, and directly.
pub(crate) fn subject(front: SharedStore, store: MemoryStore, time: impl Passing) -> Subject {
    Subject::new(front, Arc::new(store.clone()), time).damaged_through(store.clone()).crashed_by(
        move |replica| {
            let store = store.clone();
            Box::pin(async move { drop(store.crash(&replica)) })
        },
    )
}

fn plain(clock: impl Clock, time: impl Passing) -> Subject {
    let store = MemoryStore::new(Arc::new(clock));
    subject(Arc::new(store.clone()), store, time)
}

async fn fresh() -> Subject {
    let clock = ManualClock::default();
    plain(clock.clone(), clock)
}

leasehold_testkit::conformance!(fresh);

#[tokio::test]
async fn a_claim_expires_by_the_real_clock() {
    let store = MemoryStore::new(Arc::new(BootClock));
    real_expiry(&store, &store.clone()).await;
}

#[test]
fn in_real_time_all_cases_hold_and_the_one_that_cannot_run_is_named() {
    let real = |_| async { plain(BootClock, RealTime) };
    let failure = catch_unwind(|| run_all(real)).unwrap_err();
    let failure = failure.downcast::<String>().unwrap();
    assert!(
        failure.starts_with("not run: an_old_message_is_gone: ") && failure.lines().count() == 1,
        "{failure}"
    );
    // The other runners only report it.
    run_each(|case| case.name == "an_old_message_is_gone", real);
}

#[test]
fn every_case_holds_behind_a_faulty_store_without_faults() {
    run_all(|_| async {
        let clock = ManualClock::default();
        let store = MemoryStore::new(Arc::new(clock.clone()));
        subject(FaultyStore::new(Arc::new(store.clone())).0, store, clock)
    });
}

/// Rule 7 lets an expiry go untold, and this store tells it all the same.
#[tokio::test(start_paused = true)]
async fn a_watch_tells_a_crash_and_an_expiry_by_a_paused_clock_and_ends_with_its_store() {
    let store = MemoryStore::default();
    let plain = AcquireRequest { ttl: PATIENCE / 2, ..request("plain", "a") };
    let _ = won(store.acquire(&plain).await);
    let claim =
        won(store.acquire(&AcquireRequest { crash_witness: true, ..request("feed", "a") }).await).claim;
    let mut watch = store.watch(Scope::All).await.unwrap();
    until(&mut watch, |seen| seen.claim() == Some(&claim)).await;

    assert_eq!(store.crash(&replica("b")), []);
    assert_eq!(store.crash(&replica("a")), [lease("feed")], "the other claim did not ask");
    for (name, reason) in [("feed", EndReason::Crashed), ("plain", EndReason::Expired)] {
        let vacant = until(&mut watch, |seen| seen.claim().is_none()).await;
        assert_eq!((vacant.name.as_str(), vacant.predecessor.end_reason()), (name, reason));
    }
    drop(store);
    assert_eq!(watch.next().await, None);
}
