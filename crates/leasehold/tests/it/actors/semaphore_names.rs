//! A semaphore beside the other uses of its name.

use super::stage::{DropLog, Lines, MS, SECOND, Stage, TTL, leader_on, leads};
use leasehold::{
    ConfigError, HoldError, Lease, LeaseName, Node,
    schedule::{AtLeastOnce, Slot},
    store::Verb,
};
use leasehold_testkit::Fault;
use std::{future::pending, sync::Arc, time::Duration};
use tokio::{
    sync::{RwLock, mpsc},
    task::JoinSet,
    time::{Instant, sleep},
};

/// How often a waiter asks while its name is held in the other form.
const POLL_INTERVAL: Duration = SECOND;

/// The forms of a lock that holds "l".
const LOCKS: [fn(&Node) -> Lease; 3] =
    [|node| node.lease("l"), |node| node.lease("k").and("l"), |node| node.lease("l").shared()];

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
            assert!(
                error.is_busy() && text.contains("a lock of that name") && text.contains("rename"),
                "{text}"
            );
            assert_eq!(stage.holder("l/place/0").await, None);
        }

        let place = tokio::spawn(place_begins(node));
        sleep(SECOND / 2).await;
        let place_before = stage.store.inspect(&LeaseName::new("l/place/0").unwrap()).await.unwrap();
        sleep(3 * TTL).await;
        assert_eq!(lines.with("until the lock of this name").len(), 1);
        assert_eq!(
            stage.store.inspect(&LeaseName::new("l/place/0").unwrap()).await.unwrap(),
            place_before,
            "a waiter writes"
        );
        let released_at = Instant::now();
        guard.release().await.unwrap();
        assert!(place.await.unwrap() - released_at <= POLL_INTERVAL);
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
        assert_eq!(lines.with("until the semaphore of this name").len(), 1);
        assert!(!waiter.is_finished());
        let released_at = Instant::now();
        second.release().await.unwrap();
        assert!(waiter.await.unwrap() - released_at <= POLL_INTERVAL);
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
    assert_eq!(stage.holder("l").await, None);
    assert_eq!(lines.with("until the semaphore of this name").len(), 1);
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
                        let guard = node.lease("l").wait(TTL).acquire().await.unwrap();
                        let access = resource.try_write().expect("a lock works beside a place");
                        sleep(20 * MS).await;
                        drop(access);
                        guard.release().await.unwrap();
                    } else {
                        let guard = node.semaphore("l", 2).wait(TTL).acquire().await.unwrap();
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
async fn a_running_schedule_backs_off_while_a_semaphore_has_its_name() {
    let stage = Stage::new();
    let place = stage.node("a").await.semaphore("l", 2).acquire().await.unwrap();
    let (ran_tx, mut ran_rx) = mpsc::unbounded_channel();
    let node = stage.node("b").await;
    let job = move |_| std::future::ready(ran_tx.send(()));
    let _schedule = node.schedule("l", AtLeastOnce::attempts(1)).every(SECOND).run(job).await.unwrap();
    sleep(60 * SECOND).await;
    assert!(ran_rx.is_empty());
    assert!((2..120).contains(&stage.faults.count(Verb::Acquire)), "{}", stage.faults.count(Verb::Acquire));
    place.release().await.unwrap();
    tokio::time::timeout(120 * SECOND, ran_rx.recv()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_waiter_behind_a_lock_asks_once_a_second_whatever_its_limit() {
    let stage = Stage::new();
    let _lock = stage.node("a").await.lease("l").acquire().await.unwrap();
    let error = stage.node("b").await.semaphore("l", 256).wait(10 * SECOND).acquire().await.unwrap_err();
    assert!(error.is_busy(), "{error}");
    assert!(stage.faults.count(Verb::Acquire) <= 13, "{}", stage.faults.count(Verb::Acquire));
}
