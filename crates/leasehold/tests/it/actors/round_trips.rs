//! The round trips of a hold, and what must stay true when a release and the next request are one.
//!
//! Each answer takes a millisecond of the paused clock, so the time counts the round trips that follow each other.

use super::stage::{MS, SECOND, Stage, TRUST, TTL, name_of};
use leasehold::{
    Fence, Finished, HoldError, Lease, Node, Term,
    store::{EndReason, LeaseStore, LostCause, Release, Roster, StoreErrorKind, Verb, WorkEnd},
};
use leasehold_testkit::{Fault, steps::candidacy};
use std::time::Duration;
use tokio::{
    task::{JoinHandle, yield_now},
    time::{Instant, advance, sleep},
};

fn far_stage() -> Stage {
    let stage = Stage::new();
    stage.faults.everything(&Fault::Late(MS));
    stage
}

async fn round_trips(lease: Lease) -> u128 {
    let begun = Instant::now();
    assert_eq!(lease.hold(async |_| ()).await.unwrap().release, Some(Release::Released));
    begun.elapsed().as_millis()
}

/// What a caller found when its work began.
#[derive(Debug)]
struct Start {
    at: Instant,
    previous: EndReason,
    previous_fence: Option<Fence>,
    remaining: Duration,
}

type Call = JoinHandle<Result<Finished<Start>, HoldError>>;

fn call(lease: Lease, takes: Duration) -> Call {
    tokio::spawn(lease.hold(async move |term: Term| {
        let (at, previous, remaining) = (Instant::now(), term.predecessor().end_reason(), term.remaining());
        sleep(takes).await;
        Ok::<_, leasehold::Lost>(Start {
            at,
            previous,
            previous_fence: term.predecessor().fence(),
            remaining,
        })
    }))
}

async fn finish(call: Call) -> Finished<Start> {
    call.await.unwrap().unwrap()
}

/// A caller whose work ends in 10 ms, and the next one. The roster is recent enough for one request to serve both.
async fn two_callers(node: &Node, next: Lease) -> (Call, Call) {
    let first = call(node.lease("l"), 19 * MS);
    sleep(5 * MS).await;
    let second = call(next, 5 * MS);
    sleep(5 * MS).await;
    (first, second)
}

#[tokio::test(start_paused = true)]
async fn a_new_name_costs_two_round_trips_and_a_used_one_three() {
    let stage = far_stage();
    let (a, b) = (stage.node("a").await, stage.node("b").await);
    for order in 0..10 {
        assert_eq!(round_trips(a.lease(format!("order/{order}"))).await, 2);
    }
    assert_eq!(stage.faults.total(), 21, "the roster is read only until names turn out to be new");
    for order in 0..10 {
        assert_eq!(round_trips(b.lease(format!("order/{order}"))).await, 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_in_a_loop_never_waits_for_the_roster() {
    let node = far_stage().node("a").await;
    for _ in 0..100 {
        assert_eq!(round_trips(node.lease("l")).await, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_expects_a_new_name_passes_no_waiter_of_a_used_one() {
    for fault in [Fault::None, Fault::LoseRequest, Fault::LoseReply] {
        let stage = Stage::new();
        let (a, b) = (stage.sound("a").await, stage.node("b").await);
        round_trips(a.lease("l")).await;
        round_trips(b.lease("new")).await;
        stage.memory.announce(&candidacy("l", "slow"), TTL).await.unwrap();
        stage.faults.next(Verb::Acquire, [fault.clone()]);
        let waited = round_trips(b.lease("l")).await;
        assert!(waited >= 100, "{fault:?}: the waiter had {waited} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_turn_among_the_callers_of_a_node_costs_one_round_trip() {
    let stage = far_stage();
    let (node, log) = stage.told("a").await;
    let mut calls = vec![call(node.lease("l"), 10 * MS)];
    for _ in 0..200 {
        calls.push(call(node.lease("l"), Duration::ZERO));
    }
    let mut previous = finish(calls.remove(0)).await;
    previous.output.at += 10 * MS;
    for call in calls {
        let held = finish(call).await;
        assert_eq!(held.output.at - previous.output.at, MS);
        assert_eq!(held.fence.get(), previous.fence.get() + 1, "I2");
        assert_eq!(held.output.previous_fence, Some(previous.fence));
        assert_eq!((held.output.previous, &held.release), (EndReason::Released, &Some(Release::Released)));
        previous = held;
    }
    assert_eq!(stage.faults.count(Verb::Acquire), 1);
    let mut events = log.names();
    events.retain(|name| *name != "campaigning");
    assert_eq!(events, ["acquired", "worker-ended", "released"].repeat(201));
}

#[tokio::test(start_paused = true)]
async fn a_turn_in_a_semaphore_costs_one_round_trip() {
    let stage = far_stage();
    let node = stage.node("a").await;
    let calls = (0..30).map(|_| tokio::spawn(node.semaphore("s", 3).hold(|_, _| sleep(10 * MS))));
    for call in calls.collect::<Vec<_>>() {
        assert_eq!(call.await.unwrap().unwrap().release, Some(Release::Released));
    }
    assert_eq!(stage.faults.count(Verb::Acquire), 3);
}

#[tokio::test(start_paused = true)]
async fn after_long_work_the_roster_is_read_beside_the_release() {
    let node = far_stage().node("a").await;
    let [first, second] = [SECOND, MS].map(|takes| call(node.lease("l"), takes));
    assert_eq!(finish(second).await.output.at - finish(first).await.output.at, SECOND + 2 * MS);
}

#[tokio::test(start_paused = true)]
async fn the_next_node_reads_the_roster_while_the_one_before_it_works() {
    let stage = Stage::new();
    // Unlike a late answer, this also delays the event of a release.
    stage.faults.everything(&Fault::Slow(MS));
    let mut calls = Vec::new();
    for at in 0..8 {
        let node = stage.node(&format!("n{at}")).await;
        calls.push(call(node.lease("l"), if at == 0 { SECOND } else { 5 * MS }));
        sleep(10 * MS).await;
    }
    let before = stage.faults.count(Verb::Candidates);
    let mut starts = Vec::new();
    for call in calls {
        starts.push(finish(call).await.output.at);
    }
    let gaps: Vec<_> = starts[1..].windows(2).map(|two| two[1] - (two[0] + 5 * MS)).collect();
    assert_eq!(gaps, [2 * MS; 6], "the release and the grant");
    assert_eq!(stage.faults.count(Verb::Candidates) - before, 7, "one read for each waiter");
}

/// The tests of each driver count the requests for these calls.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_turn_among_many_nodes_costs_seven_calls_of_the_store_or_nine_with_sleep() {
    // An entry and its withdrawal, two reads of the roster, a watch, the grant and the release. A sleeper reads
    // the roster once more, and the lease.
    for (nodes, can_wake, calls_each) in [(8, true, 7), (32, false, 7), (100, false, 7), (32, true, 9)] {
        let stage = Stage::waking(can_wake);
        stage.faults.everything(&Fault::Slow(MS));
        let mut callers = tokio::task::JoinSet::new();
        for at in 0..nodes {
            let node = stage.node(&format!("n{at}")).await;
            callers.spawn(async move { while node.lease("l").hold(|_| sleep(5 * MS)).await.is_ok() {} });
        }
        sleep(SECOND).await;
        let calls_before = stage.faults.total();
        let holds_before = stage.faults.count(Verb::Release);
        sleep(700 * MS).await;
        let calls = stage.faults.total() - calls_before;
        let holds = stage.faults.count(Verb::Release) - holds_before;
        assert!(holds >= 99, "{nodes} nodes: {holds} holds");
        assert!(calls <= calls_each * (holds + 1), "{nodes} nodes: {calls} calls for {holds} holds");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn another_node_gets_its_turn_from_callers_that_never_leave_the_lease_free() {
    let stage = far_stage();
    let (a, b) = (stage.node("a").await, stage.node("b").await);
    for _ in 0..5 {
        let node = a.clone();
        tokio::spawn(async move { while node.lease("l").hold(|_| sleep(MS)).await.is_ok() {} });
    }
    for _ in 0..10 {
        sleep(333 * MS).await;
        let waited = round_trips(b.lease("l").wait(SECOND)).await;
        assert!(waited <= 50 + 5 * 2 + 5, "{waited} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_caller_has_its_own_ttl_and_trusts_from_the_sending() {
    let stage = far_stage();
    let node = stage.node("a").await;
    let (first, second) = two_callers(&node, node.lease("l").ttl(2 * TTL)).await;
    stage.faults.next(Verb::Release, [Fault::Late(SECOND)]);
    sleep(11 * MS).await;
    assert!(stage.memory.inspect(&name_of("l")).await.unwrap().remaining() > TTL);
    assert_eq!(finish(first).await.release, Some(Release::Released));
    assert_eq!(finish(second).await.output.remaining, 2 * TRUST - SECOND, "I4");
    assert_eq!(stage.faults.count(Verb::Acquire), 1);
}

#[tokio::test(start_paused = true)]
async fn the_next_caller_gets_the_note_and_the_fate_of_the_work_after_its_tasks_have_ended() {
    let stage = far_stage();
    let node = stage.node("a").await;
    let (alive, mut ended) = tokio::sync::mpsc::channel::<()>(1);
    let first = node.lease("l").hold_scoped(async |term| {
        term.spawn(async move { alive.closed().await });
        term.leave_note(*b"half done").unwrap();
        sleep(10 * MS).await;
        Err::<(), _>("it fails")
    });
    let second = node.lease("l").hold_scoped(async |term| {
        assert_eq!(ended.try_recv(), Err(tokio::sync::mpsc::error::TryRecvError::Disconnected), "I6");
        Ok::<_, ()>((term.predecessor().work(), term.inherited().unwrap().bytes().to_vec()))
    });
    let (first, second) = tokio::join!(biased; first, second);
    assert!(first.unwrap().output.is_err());
    assert_eq!(second.unwrap().output, Ok((WorkEnd::Failed, b"half done".to_vec())));
    assert_eq!(stage.faults.count(Verb::Acquire), 1);
}

#[tokio::test(start_paused = true)]
async fn both_callers_are_served_whatever_happens_to_their_request() {
    let refusal = Fault::Error(StoreErrorKind::Unreachable);
    let faults = [Fault::LoseRequest, Fault::LoseReply, Fault::Hang, Fault::HangAfter, Fault::Panic, refusal];
    for fault in faults.into_iter().chain([1, 3, 60, 500].map(|late| Fault::Straggle(late * MS))) {
        let stage = far_stage();
        let node = stage.node("a").await;
        let (first, second) = two_callers(&node, node.lease("l")).await;
        stage.faults.next(Verb::Release, [fault.clone()]);
        let (first, second) = (finish(first).await, finish(second).await);
        assert_eq!((first.release, first.lost), (Some(Release::Released), None), "{fault:?}");
        assert_eq!((second.fence.get(), second.output.previous), (2, EndReason::Released), "{fault:?}");
        assert!(second.output.at - first.output.at < 3 * SECOND, "{fault:?}");
        sleep(SECOND).await;
        assert_eq!(stage.holder("l").await, None, "I7, {fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_arrives_after_the_release_was_given_up_is_still_the_next_callers() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let (first, second) = two_callers(&node, node.lease("l").ttl(60 * TTL)).await;
    stage.faults.next(Verb::Release, [Fault::Straggle(8 * SECOND)]);
    stage.faults.always(Verb::Release, Fault::LoseRequest);
    let first = finish(first).await;
    assert!(matches!(first.release, Some(Release::Unknown(_))));
    let second = finish(second).await;
    assert_eq!((second.fence.get(), second.output.previous), (2, EndReason::Released), "I7");
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_around_its_turn_keeps_neither_the_release_nor_the_lease() {
    for (after, by_shutdown) in (8..16).flat_map(|after| [(after, false), (after, true)]) {
        let stage = far_stage();
        let node = stage.node("a").await;
        let (first, second) = two_callers(&node, node.lease("l")).await;
        stage.faults.next(Verb::Release, [Fault::Slow(3 * MS)]);
        sleep(after * MS).await;
        if by_shutdown {
            assert_eq!(node.shutdown(TTL).await, leasehold::Stopped::Clean, "after {after} ms");
        } else {
            second.abort();
            sleep(20 * MS).await;
        }
        assert_eq!(finish(first).await.release, Some(Release::Released), "after {after} ms");
        assert_eq!(stage.holder("l").await, None, "I7, after {after} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_was_lost_unnoticed_is_not_passed_on() {
    let stage = far_stage();
    let (node, other) = (stage.node("a").await, stage.sound("b").await);
    let (first, second) = two_callers(&node, node.lease("l")).await;
    stage.force("l").await;
    let between = finish(call(other.lease("l").try_once(), SECOND)).await;
    assert!(matches!(finish(first).await.lost, Some(LostCause::NotHolder(_))));
    assert!(finish(second).await.output.at >= between.output.at + SECOND);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_renewal_and_its_answer_overtake_a_burst_of_callers() {
    const BURST: u64 = 3_000;
    let stage = Stage::new();
    let node = stage.node("a").await;
    let long = node.lease("long").hold_scoped(async |term| {
        sleep(SECOND).await;
        let calls: Vec<_> = (0..BURST).map(|n| call(node.lease(format!("order/{n}")), MS)).collect();
        while stage.faults.count(Verb::Acquire) == 1 {
            yield_now().await;
        }
        advance(TTL / 3).await;
        while term.remaining() < TRUST {
            yield_now().await;
        }
        let asked = stage.faults.count(Verb::Acquire);
        assert!(asked < BURST / 2, "the renewal waited for {asked} requests");
        Ok::<_, ()>(calls)
    });
    for call in long.await.unwrap().output.unwrap() {
        assert_eq!(finish(call).await.lost, None);
    }
}
