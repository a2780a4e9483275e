//! Holds that last as long as a guard.

use super::stage::{Lines, MS, SECOND, Stage, TRUST, TTL, assert_at};
use leasehold::{HoldError, LeaseGuard, LostCause, Node, Stopped, StoreErrorKind, WorkEnd};
use leasehold_testkit::Fault;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tracing::{Instrument, info_span};

#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    Exclusive,
    Shared,
    Several,
    Semaphore,
}

pub(super) const KINDS: [Kind; 4] = [Kind::Exclusive, Kind::Shared, Kind::Several, Kind::Semaphore];
/// The lease that each kind holds.
pub(super) const NAME: &str = "l/place/0";

impl Kind {
    pub(super) async fn acquire(self, node: &Node, wait: Duration) -> Result<LeaseGuard, HoldError> {
        let lease = node.lease(NAME).wait(wait);
        match self {
            Self::Exclusive => lease.acquire().await,
            Self::Shared => lease.shared().acquire().await,
            Self::Several => lease.and("a").and_shared("z").acquire().await,
            Self::Semaphore => node.semaphore("l", 1).wait(wait).acquire().await,
        }
    }
}

async fn last_work(node: &Node) -> WorkEnd {
    node.lease(NAME).wait(SECOND).acquire().await.unwrap().term().predecessor().work()
}

#[tokio::test(start_paused = true)]
async fn a_guard_keeps_its_lease_and_its_node_until_the_release() {
    fn shareable<T: Send + Sync + 'static>(value: T) -> T {
        value
    }
    for kind in KINDS {
        let stage = Stage::new();
        let node = stage.node("a").await;
        let guard = tokio::spawn(async move { kind.acquire(&node, SECOND).await });
        let guard = shareable(guard.await.unwrap().unwrap());
        assert_eq!(guard.term().name().as_str(), NAME);
        assert_eq!(guard.place(), matches!(kind, Kind::Semaphore).then_some(0));
        sleep(5 * TTL).await;
        let other = stage.node("b").await;
        assert!(other.lease(NAME).try_once().acquire().await.unwrap_err().is_busy(), "{kind:?}");
        let term = guard.term().clone();
        tokio::spawn(guard.release()).await.unwrap().unwrap();
        assert!(term.check().is_err());
        drop(other.lease(NAME).and("a").and("z").try_once().acquire().await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_holder_is_told_of_a_release_a_drop_and_a_panic() {
    for kind in [Kind::Exclusive, Kind::Several, Kind::Semaphore] {
        let node = Stage::new().node("a").await;
        let acquire = async || kind.acquire(&node, SECOND).await.unwrap();
        acquire().await.release().await.unwrap();
        assert_eq!(last_work(&node).await, WorkEnd::Finished);

        let guard = acquire().await;
        guard.term().spawn(std::future::pending());
        std::thread::spawn(|| drop(guard)).join().unwrap();
        assert_eq!(last_work(&node).await, WorkEnd::Unknown);

        let guard = acquire().await;
        let panics = tokio::spawn(async {
            let _guard = guard;
            sleep(MS).await;
            panic!("broken")
        });
        assert!(panics.await.is_err());
        assert_eq!(last_work(&node).await, WorkEnd::Failed);
    }
}

#[tokio::test(start_paused = true)]
async fn cancelled_waits_take_no_term_and_hide_no_failure() {
    let node = Stage::new().node("a").await;
    let guard = node.lease(NAME).acquire().await.unwrap();
    let fence = guard.term().fence().get();
    for kind in KINDS.repeat(5) {
        timeout(MS, kind.acquire(&node, TTL)).await.unwrap_err();
    }
    guard.term().work_ended(WorkEnd::Failed);
    guard.release().await.unwrap();
    let next = node.lease(NAME).acquire().await.unwrap();
    assert_eq!(next.term().fence().get(), fence + 1);
    assert_eq!(next.term().predecessor().work(), WorkEnd::Failed);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_dropped_at_any_moment_leaves_the_lease_free() {
    for kind in KINDS {
        for after in 0..20 {
            let stage = Stage::new();
            let node = stage.node("a").await;
            stage.faults.everything(&Fault::Late(2 * MS));
            let _ = timeout(after * MS, async { kind.acquire(&node, TTL).await?.release().await }).await;
            let next = node.lease(NAME).and("a").wait(SECOND).acquire().await.map(drop);
            assert!(next.is_ok(), "I7: {kind:?}, after {after} ms: {next:?}");
            assert_eq!(node.shutdown(5 * SECOND).await, Stopped::Clean);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_loss_ends_the_term_and_fails_the_release() {
    for kind in KINDS {
        let stage = Stage::new();
        let guard = kind.acquire(&stage.node("a").await, SECOND).await.unwrap();
        let begun = Instant::now();
        stage.faults.everything(&Fault::Hang);
        let told = async { tokio::join!(guard.term().quiescing(), guard.term().ended()).0 };
        assert_eq!(timeout(TTL, told).await, Ok(Duration::ZERO));
        assert_at(Instant::now(), begun + TRUST);
        assert!(guard.term().check().is_err(), "I4");
        stage.faults.heal();
        sleep(SECOND / 2).await;
        assert!(stage.holder(NAME).await.is_some(), "I6");
        let error = guard.release().await.unwrap_err();
        assert!(matches!(error, HoldError::Lost(_)) && error.is_unknown(), "{kind:?}: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_reports_a_loss_that_only_the_store_knew_of() {
    let stage = Stage::new();
    let guard = stage.node("a").await.lease(NAME).acquire().await.unwrap();
    stage.force(NAME).await;
    assert!(matches!(guard.release().await, Err(HoldError::Lost(_))));
}

#[tokio::test(start_paused = true)]
async fn a_release_reports_a_task_that_has_panicked() {
    let guard = Stage::new().node("a").await.lease(NAME).acquire().await.unwrap();
    guard.term().spawn(async { panic!("broken") });
    guard.term().ended().await;
    assert!(matches!(guard.release().await, Err(HoldError::Panicked { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_wakes_after_its_term_gets_no_guard() {
    let stage = Stage::new();
    let mut acquiring = Box::pin(stage.node("a").await.lease(NAME).acquire());
    assert!(futures_util::FutureExt::now_or_never(&mut acquiring).is_none());
    sleep(3 * TTL).await;
    let error = acquiring.await.unwrap_err();
    assert!(matches!(error, HoldError::Lost(_)) && !error.is_unknown(), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_a_guard() {
    for kind in KINDS {
        let node = Stage::new().node("a").await;
        let guard = kind.acquire(&node, SECOND).await.unwrap();
        let finish = async {
            sleep(guard.term().quiescing().await - SECOND).await;
            guard.release().await.unwrap();
        };
        assert_eq!(tokio::join!(node.shutdown(3 * TTL), finish).0, Stopped::Clean);
        assert!(!kind.acquire(&node, SECOND).await.unwrap_err().is_unknown());
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_whose_time_runs_out_interrupts_the_shutdown() {
    let node = Stage::new().node("a").await;
    let guard = node.lease(NAME).acquire().await.unwrap();
    let work = async move { guard.term().ended().await };
    assert_eq!(tokio::join!(node.shutdown(4 * SECOND), work).0, Stopped::Interrupted);
}

#[tokio::test(start_paused = true)]
async fn the_lease_of_a_guard_that_outlives_a_shutdown_expires() {
    for kind in KINDS {
        let stage = Stage::new();
        let node = stage.node("a").await;
        let guard = kind.acquire(&node, SECOND).await.unwrap();
        assert_eq!(node.shutdown(4 * SECOND).await, Stopped::Killed);
        assert!(guard.term().check().is_err(), "I5");
        let next = stage.node("b").await.lease(NAME).acquire().await.unwrap();
        assert!(!next.term().predecessor().has_stopped(), "I6: {kind:?}");
        assert!(matches!(guard.release().await, Err(HoldError::Stopped { .. })));
    }
}

#[tokio::test(start_paused = true)]
async fn max_silence_frees_the_lease_of_a_forgotten_guard() {
    let node = Stage::new().node("a").await;
    let guard = node.lease(NAME).max_silence(TTL).acquire().await.unwrap();
    for _ in 0..10 {
        sleep(TTL / 2).await;
        guard.term().heartbeat();
    }
    assert!(guard.term().check().is_ok());
    drop(node.lease(NAME).wait(3 * TTL).acquire().await.unwrap());
    assert_eq!(guard.term().check().unwrap_err().cause, LostCause::NoHeartbeat);
}

#[tokio::test(start_paused = true)]
async fn a_guard_does_not_keep_the_span_of_its_caller_open() {
    for kind in KINDS {
        let node = Stage::new().node("a").await;
        let (lines, _capture) = Lines::capture_spans();
        let _guard = kind.acquire(&node, SECOND).instrument(info_span!("lock")).await.unwrap();
        sleep(SECOND).await;
        assert_eq!(lines.with("guards: close").len(), 1, "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn contention_is_busy_with_any_wait_and_a_failed_store_is_not() {
    for kind in KINDS {
        for wait in [Duration::ZERO, MS, SECOND, 3 * TTL] {
            let stage = Stage::new();
            let holder = stage.node("a").await;
            let _guard = holder.lease(NAME).acquire().await.unwrap();
            for node in [&holder, &stage.node("b").await] {
                let error = kind.acquire(node, wait).await.unwrap_err();
                assert!(error.is_busy(), "{kind:?}, {wait:?}, {node:?}: {error}");
            }
            for fault in [Fault::Hang, Fault::Error(StoreErrorKind::Unreachable)] {
                let (node, faults, _) = stage.apart("c").await;
                faults.everything(&fault);
                let error = kind.acquire(&node, wait).await.unwrap_err();
                assert!(!error.is_busy(), "{kind:?}, {wait:?}, {fault:?}: {error}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_time_out_in_a_busy_queue_are_all_told_busy() {
    for kind in [Kind::Exclusive, Kind::Several, Kind::Semaphore] {
        let stage = Stage::new();
        let nodes = [stage.node("a").await, stage.node("b").await];
        stage.faults.everything(&Fault::Late(2 * MS));
        let callers = nodes.iter().cycle().zip(0..40).map(async |(node, number)| {
            sleep(number * 3 * MS).await;
            match kind.acquire(node, (1 + number * 7) * MS).await {
                Ok(_guard) => sleep(20 * MS).await,
                Err(error) => assert!(error.is_busy(), "{kind:?}, {number}: {error}"),
            }
        });
        futures_util::future::join_all(callers).await;
    }
}
