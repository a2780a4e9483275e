//! The holds of one node that use one seat.

use super::{share, start, term_of};
use crate::actors::stage::{DropLog, MS, SECOND, Stage, TRUST, TTL, assert_at, name_of};
use futures_util::future::join_all;
use leasehold::{Defeat, Fence, HoldError, Node, Stopped};
use leasehold_core::{LeaseStore, LostCause, Release, ReleaseOptions, Roster, Stale, StoreErrorKind, Verb};
use leasehold_testkit::Fault;
use std::{future::pending, time::Duration};
use tokio::time::{Instant, sleep, timeout};

async fn seats(stage: &Stage) -> usize {
    stage.memory.sharers(&name_of("l")).await.unwrap().map_or(0, |sharers| sharers.seats.len())
}

#[tokio::test(start_paused = true)]
async fn a_seat_serves_one_timing_until_its_first_renewal_and_is_released_by_its_last_hold() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let begun = Instant::now();
    let mut holds = Vec::new();
    for (lease, ttls, expected) in [
        (share(&node), 1, 1),
        (share(&node).try_once(), 5, 1),
        (share(&node).ttl(2 * TTL), 1, 2),
        (share(&node), 3, 2),
        (share(&node), 1, 3),
    ] {
        holds.push(start(lease, ttls * TTL).await);
        assert_eq!(seats(&stage).await, expected);
    }
    term_of(stage.node("b").await.lease("l")).await.unwrap();
    assert_at(Instant::now(), begun + SECOND + 5 * TTL);
    assert!(join_all(holds).await.iter().all(Result::is_ok), "I29");
}

#[tokio::test(start_paused = true)]
async fn an_attached_hold_trusts_the_lease_from_the_sending_of_the_join() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let drops = DropLog::default();
    let begun = Instant::now();
    let _first = start(share(&node), 2 * SECOND).await;
    stage.faults.always(Verb::Renew, Fault::Hang);
    assert!(share(&node).hold(drops.work()).await.is_err());
    assert_at(drops.only().0, begun + TRUST);
}

#[tokio::test(start_paused = true)]
async fn a_hold_that_loses_its_term_leaves_the_seat_to_the_others() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let other = start(share(&node), TTL).await;
    let highest = Fence::new(50).unwrap();
    let _ =
        share(&node).hold(async move |term| term.outranked(Stale { presented: term.fence(), highest })).await;
    assert_eq!(seats(&stage).await, 1, "I29");
    assert!(term_of(share(&node)).await.unwrap().fence() > highest, "I2");
    other.await.expect("the other hold has kept its term");
}

#[tokio::test(start_paused = true)]
async fn a_seat_is_not_released_beside_work_that_overruns() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let other = start(share(&node), 10 * TTL).await;
    let mut unpolled = Box::pin(share(&node).hold_scoped(async |term| {
        term.outranked(Stale { presented: term.fence(), highest: Fence::new(2).unwrap() });
        pending::<Result<(), ()>>().await
    }));
    for _ in 0..2 {
        assert!(futures_util::FutureExt::now_or_never(unpolled.as_mut()).is_none());
        sleep(MS).await;
    }
    other.await.unwrap();
    assert_eq!(seats(&stage).await, 1, "I6");
    drop(unpolled);
    sleep(MS).await;
    assert_eq!(seats(&stage).await, 0);
}

#[tokio::test(start_paused = true)]
async fn after_a_forced_release_no_hold_attaches_and_each_reports_the_loss() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let holds = [1, 2].map(|seconds| tokio::spawn(share(&node).hold(move |_| sleep(seconds * SECOND))));
    sleep(100 * MS).await;
    stage.force("l").await;
    assert!(term_of(share(&node)).await.unwrap().fence() > Fence::FIRST);
    for hold in holds {
        assert!(matches!(hold.await.unwrap().unwrap().lost, Some(LostCause::NotHolder(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn holds_that_are_cancelled_at_any_moment_leave_no_seat() {
    for first in 0..12 {
        let stage = Stage::new();
        stage.faults.everything(&Fault::Late(2 * MS));
        let node = stage.node("a").await;
        let cancelled = |after: u32| timeout(after % 12 * MS, share(&node).hold(|_| sleep(3 * MS)));
        join_all((first..first + 6).map(cancelled)).await;
        // The last hold may have inherited a join, and have been cancelled during its work.
        assert!(matches!(node.shutdown(SECOND).await, Stopped::Clean | Stopped::Interrupted));
        assert_eq!(stage.holder("l").await, None, "I7");
    }
}

#[tokio::test(start_paused = true)]
async fn sharers_that_come_together_need_one_roster_entry_and_one_join_also_far_from_the_store() {
    let stage = Stage::new();
    let writer = stage.sound("w").await;
    let _first = start(writer.lease("l"), TTL).await;
    let node = stage.node("a").await;
    stage.faults.everything(&Fault::Late(30 * MS));
    let readers = join_all((0..50).map(|_| start(share(&node), MS))).await;
    assert_eq!(stage.memory.candidates(&name_of("l")).await.unwrap().len(), 1);
    let _second = start(writer.lease("l"), SECOND).await;
    for reader in readers {
        assert_eq!(reader.await.unwrap().1.fence().get(), 2);
    }
    assert_eq!(stage.faults.count(Verb::Release), 1);
}

#[tokio::test(start_paused = true)]
async fn hasty_sharers_do_not_flood_a_store_that_stalls_or_fails() {
    for fault in [Fault::Hang, Fault::Error(StoreErrorKind::Unreachable)] {
        for wait in [Duration::ZERO, 100 * MS] {
            let stage = Stage::new();
            let node = stage.node("a").await;
            stage.faults.everything(&fault);
            let _patient = start(share(&node), MS).await;
            let hasty = join_all((0..100).map(|_| term_of(share(&node).wait(wait))));
            for held in timeout(5 * SECOND, hasty).await.unwrap() {
                assert!(matches!(
                    held,
                    Err(HoldError::NotAcquired { defeat: Defeat::Store(_) | Defeat::TimedOut { .. }, .. })
                ));
            }
            assert!(stage.faults.count(Verb::Acquire) < 10, "{fault:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_lost_read_does_not_leave_a_release_in_doubt() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let first = tokio::spawn(share(&node).hold(|_| sleep(2 * SECOND)));
    let _second = start(share(&node), TTL).await;
    stage.faults.next(Verb::Inspect, [Fault::LoseRequest]);
    assert_eq!(first.await.unwrap().unwrap().release, Some(Release::Released));
}

#[tokio::test(start_paused = true)]
async fn a_distant_node_makes_roster_entries_no_faster_than_it_can_write_them() {
    let stage = Stage::new();
    let _writer = start(stage.sound("w").await.lease("l"), TTL).await;
    let node = stage.node("a").await;
    stage.faults.everything(&Fault::Late(200 * MS));
    let _first = start(share(&node), MS).await;
    for _ in 0..100 {
        tokio::spawn(share(&node).hold(async |_| ()));
        sleep(50 * MS).await;
    }
    assert_eq!(stage.memory.candidates(&name_of("l")).await.unwrap().len(), 6);
}

#[tokio::test(start_paused = true)]
async fn no_try_fails_because_it_has_waited_for_the_joins_of_its_node() {
    for (latency, apart, ttls) in [(1_400, 700, 1), (1_600, 700, 1), (700, 300, 2), (200, 0, 30)] {
        let stage = Stage::new();
        let node = stage.node("a").await;
        stage.faults.everything(&Fault::Late(latency * MS));
        let tries = join_all((0..30).map(async |number: u32| {
            sleep(number * apart * MS).await;
            share(&node).ttl(TTL + number % ttls * SECOND).try_once().hold(|_| sleep(2 * SECOND)).await
        }));
        let errors: Vec<_> = tries.await.into_iter().filter_map(Result::err).collect();
        assert!(errors.is_empty(), "I19: {latency} ms: {errors:?}");
    }
}

async fn count_reads(node: Node, end: Instant) -> u64 {
    let mut reads = 0;
    while Instant::now() < end {
        let read = share(&node).hold_scoped(async |term| {
            sleep(20 * MS).await;
            term.check().map(drop)
        });
        read.await.unwrap().output.unwrap();
        reads += u64::from(Instant::now() <= end);
    }
    reads
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn six_hundred_readers_hardly_wait_in_simulated_time_and_let_a_writer_through() {
    let stage = Stage::new();
    stage.faults.everything(&Fault::Late(3 * MS));
    let end = Instant::now() + 2 * SECOND;
    let mut readers = Vec::new();
    for id in ["a", "b", "c"] {
        let node = stage.node(id).await;
        readers.extend((0..200).map(|_| tokio::spawn(count_reads(node.clone(), end))));
    }
    sleep(SECOND).await;
    let writer = stage.node("w").await.lease("l").hold(|_| sleep(20 * MS));
    assert_eq!(timeout(200 * MS, writer).await.expect("I19").unwrap().lost, None);
    let reads: u64 = join_all(readers).await.into_iter().map(Result::unwrap).sum();
    let requests = stage.faults.total();
    assert!(reads >= 40_000 && requests < reads / 20, "{reads} reads, {requests} requests");
}

#[tokio::test(start_paused = true)]
async fn no_hold_attaches_to_a_seat_that_the_store_has_lost() {
    let stage = Stage::new();
    let _other = start(share(&stage.node("b").await), 2 * SECOND).await;
    let node = stage.node("a").await;
    let first = share(&node).hold_scoped(async |term| {
        let lost = stage.memory.release(term.grant().claim(), &ReleaseOptions::default()).await;
        assert_eq!(lost, Release::Released);
        sleep(100 * MS).await;
        let _newcomer = start(share(&node), TTL).await;
        term_of(stage.node("w").await.lease("l").try_once()).await
    });
    let first = first.await.unwrap();
    assert!(first.output.is_err(), "I29: a writer ran beside the newcomer");
    assert!(matches!(first.lost, Some(LostCause::NotHolder(_))));
}
