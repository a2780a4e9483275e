//! Waiters: woken by a release at once, and by the clock where no news comes.

use super::stage::{MS, SECOND, Stage, TTL, leader_on, leads};
use leasehold::{HoldError, Node, Stopped, store::StoreErrorKind};
use leasehold_core::Verb;
use leasehold_testkit::steps::ok;
use leasehold_testkit::{Fault, faults::Mix};
use std::{future::pending, time::Duration};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

/// A lease of half a minute, held until the sender is dropped.
async fn held_by(node: &Node) -> oneshot::Sender<()> {
    let (end, ended) = oneshot::channel::<()>();
    let (began, begun) = oneshot::channel();
    let node = node.clone();
    tokio::spawn(async move {
        let work = |_| async move {
            let _ = began.send(());
            let _ = ended.await;
        };
        node.lease("l").ttl(30 * SECOND).hold(work).await.map(drop)
    });
    begun.await.unwrap();
    end
}

/// B98 (a): a release at any moment around the waiter's reading, its enlisting and its subscription wakes it at once.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_release_around_the_subscription_is_not_missed() {
    for seed in 0..150 {
        let stage = Stage::new();
        let (a, b) = (stage.sound("a").await, stage.node("b").await);
        let end = held_by(&a).await;
        // Every request of the waiter takes its time, on the way there or back.
        let delays = (0..4).flat_map(|n| [Fault::Slow(n * MS), Fault::Late(n * MS)]);
        stage.faults.seeded(Mix { seed, chance: 1.0, faults: delays.collect() });
        let waiting = tokio::spawn(async move { b.lease("l").hold(|_| async { ok(Instant::now()) }).await });
        sleep(Duration::from_micros(seed * 100)).await;
        let freed = Instant::now();
        drop(end);
        let led = timeout(SECOND, waiting).await.expect("within a second of thirty").unwrap().unwrap();
        let waited = led.output - freed;
        assert!(waited <= 40 * MS, "seed {seed}: {waited:?}");
    }
}

/// B98 (b, c), B100: with the watch broken in any way a release costs at most the ttl, and works again once it heals.
#[tokio::test(start_paused = true)]
async fn a_broken_watch_costs_at_most_the_ttl() {
    let ways = [
        Fault::Deaf,
        Fault::Hang,
        Fault::HangAfter,
        Fault::Panic,
        Fault::Error(StoreErrorKind::Unreachable),
        Fault::Error(StoreErrorKind::Denied),
    ];
    for way in ways {
        let stage = Stage::new();
        let (a, b) = (stage.sound("a").await, stage.node("b").await);
        let end = held_by(&a).await;
        stage.faults.always(Verb::Watch, way.clone());
        let waiting = tokio::spawn(async move { b.lease("l").hold(|_| async { ok(Instant::now()) }).await });
        sleep(60 * SECOND).await;
        let freed = Instant::now();
        drop(end);
        let led = timeout(60 * SECOND, waiting).await.expect("by the clock").unwrap().unwrap();
        assert!(led.output - freed <= 30 * SECOND + 50 * MS, "{way:?}: {:?}", led.output - freed);
        assert!(stage.faults.count(Verb::Watch) >= 1);
    }
}

/// B100: a subscription that failed is restored by itself, and then a release is heard at once again.
#[tokio::test(start_paused = true)]
async fn a_watch_that_failed_is_restored() {
    for way in [Fault::Hang, Fault::Panic, Fault::Error(StoreErrorKind::Unreachable)] {
        let stage = Stage::new();
        let (a, b) = (stage.sound("a").await, stage.node("b").await);
        let end = held_by(&a).await;
        stage.faults.next(Verb::Watch, vec![way.clone(); 3]);
        let waiting = tokio::spawn(async move { b.lease("l").hold(|_| async { ok(Instant::now()) }).await });
        sleep(60 * SECOND).await;
        assert_eq!(stage.faults.count(Verb::Watch), 4, "{way:?}");
        let freed = Instant::now();
        drop(end);
        let led = timeout(SECOND, waiting).await.expect("at once").unwrap().unwrap();
        assert!(led.output - freed <= 10 * MS, "{way:?}");
    }
}

/// A crash is told by nobody: the waiter leads when the store lets it, and no later.
#[tokio::test(start_paused = true)]
async fn a_crash_costs_the_ttl_and_no_more() {
    // Also for one that comes late to a watch that its process has kept for long.
    for late in [false, true] {
        let stage = Stage::new();
        let (a, faults, _) = stage.apart("a").await;
        let b = stage.node("b").await;
        let _leader = leader_on(&a).await;
        let first = b.election("l").lead(|_| pending::<()>()).await.unwrap();
        sleep(60 * SECOND + 500 * MS).await;
        faults.everything(&Fault::Hang);
        let died = Instant::now();
        let waiter = if late {
            sleep(SECOND).await;
            // The first of the line is gone, and the watch has seen nothing for a minute.
            let second = b.election("l").lead(|_| pending::<()>()).await.unwrap();
            sleep(MS).await;
            assert_eq!(first.stop(SECOND).await, Stopped::Clean);
            second
        } else {
            first
        };
        leads(&waiter).await;
        let took = died.elapsed();
        assert!(took <= TTL + 50 * MS, "late {late}: {took:?}");
    }
}

/// The roster and the messages are a courtesy: a store that fails at them elects nonetheless.
#[tokio::test(start_paused = true)]
async fn without_a_roster_and_without_messages_there_is_a_leader_all_the_same() {
    for way in [Fault::Hang, Fault::Panic, Fault::Error(StoreErrorKind::Denied)] {
        let stage = Stage::new();
        for verb in [Verb::Announce, Verb::Withdraw, Verb::Candidates, Verb::Inbox] {
            stage.faults.always(verb, way.clone());
        }
        let (a, b) = (stage.node("a").await, stage.node("b").await);
        let first = leader_on(&a).await;
        let second = b.election("l").lead(|_| pending::<()>()).await.unwrap();
        sleep(SECOND).await;
        assert_eq!(first.stop(SECOND).await, Stopped::Interrupted);
        timeout(SECOND, leads(&second)).await.expect("woken by the release");
    }
}

/// B90: without a roster nobody knows the order, and yet they are no herd.
#[tokio::test(start_paused = true)]
async fn without_a_roster_candidates_do_not_all_ask_at_once() {
    let stage = Stage::new();
    stage.faults.always(Verb::Candidates, Fault::Error(StoreErrorKind::Unreachable));
    let a = stage.sound("a").await;
    let first = leader_on(&a).await;
    let mut waiting = Vec::new();
    for n in 0..64 {
        let node = stage.node(&format!("r{n}")).await;
        waiting.push(node.election("l").lead(|_| pending::<()>()).await.unwrap());
    }
    sleep(SECOND).await;
    let requests = stage.faults.count(Verb::Acquire);
    assert_eq!(first.stop(SECOND).await, Stopped::Interrupted);
    sleep(SECOND).await;
    assert_eq!(waiting.iter().filter(|election| election.leading().is_some()).count(), 1);
    let requests = stage.faults.count(Verb::Acquire) - requests;
    assert!(requests <= 24, "{requests} of 64 asked for one vacancy");
}

/// I11: whoever waits no more listens no more.
#[tokio::test(start_paused = true)]
async fn a_wait_that_is_over_leaves_no_watch() {
    let stage = Stage::new();
    let (a, b) = (stage.sound("a").await, stage.node("b").await);
    let _held = held_by(&a).await;
    for waits in 1..=3 {
        let waited = b.lease("l").wait(SECOND).hold(|_| async {}).await;
        assert!(matches!(waited, Err(HoldError::NotAcquired { .. })), "{waited:?}");
        // One that was left open would serve the next wait, too.
        assert_eq!(stage.faults.count(Verb::Watch), waits);
    }
}

/// B88: whoever waits costs next to nothing, and many in one process cost no more than one.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn the_candidates_of_a_process_keep_their_places_in_one_request() {
    let stage = Stage::new();
    let (a, b) = (stage.sound("a").await, stage.node("b").await);
    let _first = leader_on(&a).await;
    let mut waiting = Vec::new();
    for _ in 0..100 {
        waiting.push(b.election("l").lead(|_| pending::<()>()).await.unwrap());
    }
    sleep(TTL).await;
    let before = stage.faults.total();
    sleep(600 * SECOND).await;
    let requests = stage.faults.total() - before;
    // An announcement and a reading of the line every one to two ttls, and a reading of the lease whenever it would have expired.
    assert!(requests <= 4 * 61, "{requests} requests");
    // All are still in line.
    let name = super::stage::name_of("l");
    assert_eq!(stage.store.candidates(&name).await.unwrap().len(), 100);
}
