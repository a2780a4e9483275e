//! The conformance cases for a semaphore beside a lock of its name.

use super::subject::{Subject, expect_held};
use crate::fixtures::{lease, won};
use futures_util::{TryStreamExt, future::join};
use leasehold_core::{
    Acquire, AcquireRequest, LeaseStore, StoreErrorKind,
    internal::{forget, semaphore},
    listing::PruneOptions,
    store::ShareMode,
};
use std::{num::NonZeroU16, time::Duration};

/// The time after which a name is due to be forgotten.
const SOON: Duration = Duration::from_millis(1);
/// The pause between two sweeps, in which a real server may expire the turn.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

async fn acquire_place(store: &dyn LeaseStore, limit: u16, request: &AcquireRequest) -> Acquire {
    semaphore::with_limit(NonZeroU16::new(limit), store.acquire(request)).await
}

/// Returns whether the store is built on a driver. Other stores need not know semaphores.
async fn knows_semaphores(s: &Subject, case: &'static str) -> bool {
    let is_refused =
        s.other.sweep_early().await.is_err_and(|error| matches!(error.kind(), StoreErrorKind::Config(_)));
    if is_refused {
        super::report_not_run(case, "the store is not built on a driver");
    }
    !is_refused
}

async fn expect_semaphore(s: &Subject, name: &str) {
    let held = expect_held(s.other.acquire(&s.request(name, "b")).await);
    assert_eq!(held.by.other_form(), Some("semaphore"), "{name}");
}

pub(super) async fn a_semaphore_and_a_lock_of_one_name_exclude_each_other(s: Subject) {
    if !knows_semaphores(&s, "a_semaphore_and_a_lock").await {
        return;
    }
    let mut last_fence = None;
    // In the second round, the name has been a lock.
    for _ in 0..2 {
        let first = won(acquire_place(&*s.store, 1, &s.request("l/place/0", "a")).await).claim;
        let third = won(acquire_place(&*s.store, 3, &s.request("l/place/2", "a")).await).claim;
        assert_eq!(s.record("l").await.counter, last_fence);
        s.release(&first).await;
        expect_semaphore(&s, "l").await;
        let reader = s.request("l", "b");
        let reader = AcquireRequest { attempt: reader.attempt.into_shared(), ..reader };
        expect_held(s.other.share(&reader, ShareMode::JoinOrBegin).await);
        s.release(&third).await;

        let lock = won(s.other.acquire(&s.request("l", "b")).await).claim;
        assert!(Some(lock.fence) > last_fence, "I2");
        last_fence = Some(lock.fence);
        // The second request knows of the lock.
        for _ in 0..2 {
            let held = expect_held(acquire_place(&*s.store, 3, &s.request("l/place/1", "a")).await);
            assert_eq!(held.by.other_form(), Some("lock"));
            assert!(s.record("l/place/1").await.claim().is_none());
        }
        // A plain lock that is only named like a place does not count.
        s.release(&s.win("l/place/0", "a").await.claim).await;
        s.release(&lock).await;
    }

    for round in 0..20 {
        let (lock, place) = (s.request("l", "b"), s.request("l/place/0", "a"));
        let answers = join(s.other.acquire(&lock), acquire_place(&*s.store, 3, &place)).await;
        let ((Acquire::Granted(granted), Acquire::Held(_)) | (Acquire::Held(_), Acquire::Granted(granted))) =
            &answers
        else {
            panic!("I4 or I19, in round {round}: {answers:?}");
        };
        s.release(&granted.claim).await;
        if round % 2 == 0 {
            s.release(&won(acquire_place(&*s.store, 3, &s.request("l/place/1", "a")).await).claim).await;
        }
    }
}

pub(super) async fn the_record_of_a_semaphore_goes_only_with_its_last_holder(s: Subject) {
    if !knows_semaphores(&s, "the_record_of_a_semaphore").await {
        return;
    }
    let win = async |request: AcquireRequest| {
        won(forget::after(Some(SOON), acquire_place(&*s.store, 2, &request)).await).claim
    };
    let held = win(s.request("held/place/1", "a")).await;
    s.release(&win(s.request("idle/place/0", "a")).await).await;
    win(s.short_request("crashed/place/0", "a")).await;

    let mut options = PruneOptions::default();
    options.retired = Some(lease("held"));
    for dry_run in [true, false] {
        options.dry_run = dry_run;
        let pages: Vec<_> = s.other.prune_pages(&options).try_collect().await.expect("prune");
        assert!(pages.iter().all(|page| page.leases.is_empty()), "{pages:?}");
    }

    s.outlive(s.short_ttl).await;
    // A listing hides the records, but a dry run counts them.
    let stored = async |prefix| {
        let mut options = options.clone();
        (options.retired, options.dry_run) = (Some(lease(prefix)), true);
        let pages: Vec<_> = s.other.prune_pages(&options).try_collect().await.expect("prune");
        pages.iter().map(|page| page.examined).sum::<usize>()
    };
    while stored("idle").await + stored("crashed").await > 0 {
        s.other.sweep_early().await.expect("a sweep");
        s.pass(s.store.capabilities().min_ttl).await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    expect_semaphore(&s, "held").await;
    let names: Vec<_> =
        s.other.list("").await.expect("list").into_iter().flatten().map(|record| record.name).collect();
    assert_eq!(names, [held.name]);
}
