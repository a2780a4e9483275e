//! A semaphore beside the other uses of its name.

use super::stage::{DropLog, Lines, MS, SECOND, Stage, TTL, leader_on, leads, until};
use leasehold::{
    ConfigError, HoldError, Lease, Node, Term,
    schedule::{AtLeastOnce, Slot},
    store::{StoreErrorKind, Verb},
};
use leasehold_testkit::Fault;
use std::{future::pending, sync::Arc, time::Duration};
use tokio::{
    sync::{RwLock, mpsc},
    task::JoinSet,
    time::{Instant, sleep},
};

/// The two forms of a lock that holds "l" alone.
const LOCKS: [fn(&Node) -> Lease; 2] = [|node| node.lease("l"), |node| node.lease("k").and("l")];

/// Returns when the work of a semaphore's caller has begun.
async fn place_begins(node: Node) -> Instant {
    node.semaphore("l", 2).hold(async |_, _| Ok::<_, HoldError>(Instant::now())).await.unwrap().output
}

async fn lock_begins(lock: Lease) -> Instant {
    lock.hold(async |_| Ok::<_, HoldError>(Instant::now())).await.unwrap().output
}

#[tokio::test(start_paused = true)]
async fn a_semaphore_waits_for_a_lock_of_its_name_and_says_so() {
    for lock in LOCKS {
        let (lines, _captured) = Lines::capture();
        let stage = Stage::new();
        let guard = lock(&stage.node("a").await).acquire().await.unwrap();
        let node = stage.node("b").await;
        for wait in [Duration::ZERO, MS, 500 * MS] {
            let error = node.semaphore("l", 2).wait(wait).acquire().await.unwrap_err();
            let text = error.to_string();
            assert!(error.is_busy() && text.contains("replica a") && text.contains("rename"), "{text}");
            assert_eq!(stage.holder("l/place/0").await, None);
        }

        let place = tokio::spawn(place_begins(node));
        sleep(3 * TTL).await;
        assert_eq!(lines.with("the semaphore waits").len(), 1);
        let released_at = Instant::now();
        guard.release().await.unwrap();
        assert_eq!(place.await.unwrap(), released_at);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_waits_for_each_place_of_its_name_and_says_so() {
    for lock in LOCKS {
        let (lines, _captured) = Lines::capture();
        let stage = Stage::new();
        let first = stage.node("a").await.semaphore("l", 2).acquire().await.unwrap();
        let second = stage.node("b").await.semaphore("l", 2).acquire().await.unwrap();
        let node = stage.node("c").await;
        for wait in [Duration::ZERO, 500 * MS] {
            let error = lock(&node).wait(wait).acquire().await.unwrap_err();
            assert!(error.is_busy() && error.to_string().contains("semaphore"), "{error}");
        }

        let waiter = tokio::spawn(lock_begins(lock(&node)));
        first.release().await.unwrap();
        sleep(4 * TTL).await;
        assert!(lines.with("still waiting")[0].contains("semaphore"));
        let released_at = Instant::now();
        second.release().await.unwrap();
        assert_eq!(waiter.await.unwrap(), released_at);
    }
}

#[tokio::test(start_paused = true)]
async fn an_election_and_a_semaphore_of_one_name_wait_for_each_other() {
    let (lines, _captured) = Lines::capture();
    let stage = Stage::new();
    let (a, b) = (stage.node("a").await, stage.node("b").await);
    let election = leader_on(&a).await;
    assert!(b.semaphore("l", 2).wait(TTL).acquire().await.unwrap_err().is_busy());
    let _ = election.stop(SECOND).await;

    let place = b.semaphore("l", 2).acquire().await.unwrap();
    let election = a.election("l").lead(|_| pending::<()>()).await.unwrap();
    sleep(3 * TTL).await;
    assert_eq!(stage.holder("l").await.as_deref(), Some("(shared)"));
    assert!(lines.with("the election waits")[0].contains("semaphore"));
    place.release().await.unwrap();
    leads(&election).await;
}

#[tokio::test(start_paused = true)]
async fn a_schedule_and_a_semaphore_of_one_name_wait_for_each_other() {
    let node = Stage::new().node("a").await;
    let begun = Instant::now();
    tokio::spawn(node.semaphore("l", 2).hold(|_, _| sleep(SECOND)));
    sleep(MS).await;
    let (seen_tx, mut seen_rx) = mpsc::unbounded_channel();
    let other = node.clone();
    let job = move |_| {
        let seen_tx = seen_tx.clone();
        let place = tokio::spawn(other.semaphore("l", 2).try_once().acquire());
        async move {
            let is_busy = place.await.unwrap().is_err_and(|error| error.is_busy());
            seen_tx.send((begun.elapsed() >= SECOND, is_busy))
        }
    };
    let schedule = node.schedule("l", AtLeastOnce::attempts(1)).wait(TTL);
    drop(schedule.run_slot(Slot::from_unix(1_767_225_600), job).await.unwrap());
    assert_eq!(seen_rx.try_recv(), Ok((true, true)));
}

/// All callers start at once and keep coming, so neither form ever leaves the name free by itself.
#[tokio::test(start_paused = true)]
async fn locks_and_places_that_start_together_never_overlap_and_are_all_served() {
    for fault in [Fault::None, Fault::Slow(MS), Fault::Late(3 * MS)] {
        let stage = Stage::new();
        stage.faults.everything(&fault);
        let resource = Arc::new(RwLock::new(()));
        let mut callers = JoinSet::new();
        for number in 0..5 {
            let node = stage.node(&format!("n{number}")).await;
            let resource = resource.clone();
            callers.spawn(async move {
                for _ in 0..5 {
                    if number % 3 == 1 {
                        let guard = node.lease("l").wait(SECOND).acquire().await.unwrap();
                        let access = resource.try_write().expect("a lock works beside a place");
                        sleep(20 * MS).await;
                        drop(access);
                        guard.release().await.unwrap();
                    } else {
                        let guard = node.semaphore("l", 2).wait(SECOND).acquire().await.unwrap();
                        let access = resource.try_read().expect("a place works beside a lock");
                        sleep((20 + 7 * number) * MS).await;
                        drop(access);
                        guard.release().await.unwrap();
                    }
                }
            });
        }
        callers.join_all().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_crashed_holder_keeps_the_other_form_out_for_one_ttl() {
    for is_semaphore in [true, false] {
        let stage = Stage::new();
        let (crashes, cut, _) = stage.apart("crashes").await;
        let drops = DropLog::default();
        let work = drops.work();
        if is_semaphore {
            tokio::spawn(crashes.semaphore("l", 2).hold(move |_, term| work(term)));
        } else {
            tokio::spawn(crashes.lease("l").hold(work));
        }
        sleep(MS).await;
        cut.everything(&Fault::Hang);
        let crashed_at = Instant::now();
        let node = stage.node("a").await;
        let began_at =
            if is_semaphore { lock_begins(node.lease("l")).await } else { place_begins(node).await };
        assert!(drops.only().0 < began_at, "I4");
        assert!(began_at - crashed_at < TTL + SECOND, "I10");
    }
}

#[tokio::test(start_paused = true)]
async fn a_place_ends_with_its_share_of_the_name() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let drops = DropLog::default();
    let work = drops.work();
    let place = tokio::spawn(node.semaphore("l", 2).hold(move |_, term| work(term)));
    sleep(MS).await;
    stage.force("l").await;
    until("the work is dropped", || !drops.is_empty()).await;
    assert!(!drops.only().1, "I4: the term is still trusted");
    assert!(matches!(place.await.unwrap(), Err(HoldError::Lost(_))));
    assert_eq!(stage.holder("l/place/0").await, None);
}

#[tokio::test(start_paused = true)]
async fn the_work_of_a_place_gets_only_the_term_of_that_place() {
    let node = Stage::new().node("a").await;
    for _ in 0..3 {
        lock_begins(node.lease("l")).await;
    }
    let held = node.semaphore("l", 2).hold(async |_, term: Term| {
        assert_eq!(term.name().as_str(), "l/place/0");
        assert!(!term.is_shared() && term.of("l").is_none());
    });
    assert_eq!(held.await.unwrap().fence.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn work_that_asks_for_the_other_form_of_its_name_is_refused() {
    let node = Stage::new().node("a").await;
    let place_in_lock = node.lease("l").hold_scoped(|_| node.semaphore("l", 2).acquire()).await;
    let lock_in_place = node.semaphore("l", 2).hold_scoped(|_, _| node.lease("l").acquire()).await;
    for inner in [place_in_lock.unwrap().output, lock_in_place.unwrap().output] {
        assert!(matches!(inner, Err(HoldError::Config(ConfigError::Nested { .. }))), "{inner:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn work_gets_a_second_place_although_a_lock_waits_for_its_first() {
    let stage = Stage::new();
    let (a, b) = (stage.node("a").await, stage.node("b").await);
    let outer = a.semaphore("l", 2).hold_scoped(async |_, _| {
        let lock = tokio::spawn(lock_begins(b.lease("l")));
        sleep(SECOND).await;
        a.semaphore("l", 2).wait(TTL).acquire().await?.release().await?;
        assert!(!lock.is_finished());
        Ok::<_, HoldError>(lock)
    });
    outer.await.unwrap().output.unwrap().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_place_holds_the_name_alone_if_the_store_cannot_share_it() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let unsupported = Fault::Error(StoreErrorKind::Config("this store does not support shared holds".into()));
    stage.faults.next(Verb::Acquire, [Fault::None, unsupported]);
    let _place = node.semaphore("l", 2).acquire().await.unwrap();
    assert_eq!(stage.holder("l").await.as_deref(), Some("a"));
}
