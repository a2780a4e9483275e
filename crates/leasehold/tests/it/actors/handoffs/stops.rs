//! Leaders and successors that are stopped.

use super::{
    super::stage::{DropLog, MS, SECOND, Stage, assert_at, leads, obeys},
    holds::lock,
    player::{HANGS, join, obliging, player, to, two},
};
use leasehold::{
    BoxError, Node, Notice, Position, Stopped, Term, Worker,
    handoff::{Ending, Step, To, Vacated},
    observe::Happening,
};
use leasehold_core::{StoreErrorKind, Verb};
use leasehold_testkit::Fault;
use ractor::{Actor, ActorRef};
use std::{
    future::pending,
    sync::atomic::{AtomicU32, Ordering},
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

#[tokio::test(start_paused = true)]
async fn a_ready_successor_that_is_stopped_waits_for_the_lease_for_half_of_its_time() {
    for (finishing, terms, waits) in [(3 * SECOND, 1, 2 * SECOND), (30 * SECOND, 0, 5 * SECOND)] {
        let stage = Stage::new();
        let first = join(&stage.node("a").await, Some(MS), finishing).await;
        let (node, log) = stage.told("b").await;
        let second = join(&node, Some(MS), MS).await;
        let _third = join(&stage.node("c").await, Some(MS), MS).await;
        first.step_down(60 * SECOND, "testing");
        sleep(SECOND).await;
        let begun = Instant::now();
        assert_eq!(second.stop(10 * SECOND).await, Stopped::Clean);
        assert_eq!(log.count("acquired"), terms, "I31");
        assert!((waits..waits + 100 * MS).contains(&begun.elapsed()), "{:?}", begun.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_successor_that_is_stopped_during_the_release_takes_over_and_hands_on() {
    let stage = Stage::new();
    let ([a, _], [first, second]) = two(&stage).await;
    let third = player(&stage, "c").await.works().await;
    sleep(SECOND).await;
    a.faults.always(Verb::Release, Fault::Slow(200 * MS));
    let begun = Instant::now();
    let stopped = tokio::join!(first.stop(20 * SECOND), async {
        sleep(100 * MS).await;
        second.stop(20 * SECOND).await
    });
    assert_eq!(stopped, (Stopped::Clean, Stopped::Clean));
    leads(&third).await;
    assert!(begun.elapsed() < SECOND, "the lease was reserved for nobody: {:?}", begun.elapsed());
    assert_eq!(a.steps().last().unwrap(), "done b");
}

#[tokio::test(start_paused = true)]
async fn a_successor_without_a_warm_up_stops_at_once_while_the_old_worker_finishes() {
    let stage = Stage::new();
    let first = join(&stage.node("a").await, Some(MS), 5 * SECOND).await;
    let b = player(&stage, "b").await;
    let second = b.works().await;
    sleep(SECOND).await;
    let third = player(&stage, "c").await.works().await;
    sleep(SECOND).await;
    first.step_down(60 * SECOND, "testing");
    sleep(SECOND).await;
    let begun = Instant::now();
    assert_eq!(second.stop(20 * SECOND).await, Stopped::Clean);
    assert_at(Instant::now(), begun);
    leads(&third).await;
    assert_eq!((begun.elapsed().as_secs(), b.log.count("acquired")), (4, 0));
}

#[tokio::test(start_paused = true)]
async fn a_stop_does_not_wait_for_a_takeover_that_another_election_has_won() {
    let stage = Stage::new();
    let first = join(&stage.node("a").await, Some(MS), MS).await;
    let node = stage.node("b").await;
    let twins = [join(&node, Some(MS), MS).await, join(&node, Some(MS), MS).await];
    first.hand_off(To::Anyone, 10 * SECOND, "testing").await.unwrap();
    let (winners, mut losers): (Vec<_>, Vec<_>) =
        twins.into_iter().partition(|twin| twin.leading().is_some());
    assert_eq!(winners.len(), 1);
    let begun = Instant::now();
    assert_eq!(losers.remove(0).stop(20 * SECOND).await, Stopped::Clean);
    assert_at(Instant::now(), begun);
}

#[tokio::test(start_paused = true)]
async fn a_handoff_to_one_replica_is_not_done_if_a_stop_finds_another() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let first = join(&node, Some(MS), MS).await;
    let _second = join(&stage.node("b").await, Some(HANGS), MS).await;
    let third = join(&stage.node("c").await, Some(SECOND), MS).await;
    let (handover, stopped) = tokio::join!(first.hand_off(to("b"), 60 * SECOND, "testing"), async {
        sleep(SECOND).await;
        node.shutdown(20 * SECOND).await
    });
    assert_eq!(handover.unwrap().ending, Ending::Released(Vacated::TakenByAnother));
    assert_eq!(stopped, Stopped::Clean);
    assert!(third.leading().is_some());
}

/// A user's supervisor, which stops its children in order.
struct Service;

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Service {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), BoxError> {
        Ok(())
    }

    async fn post_stop(&self, me: ActorRef<()>, (): &mut ()) -> Result<(), BoxError> {
        me.stop_children_and_wait(None, None).await;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn an_orderly_stop_by_the_supervisor_hands_over_and_does_not_shorten_a_shutdown() {
    for (shutdown, finishing) in [(None, SECOND), (Some(60 * SECOND), 20 * SECOND)] {
        let stage = Stage::new();
        let (service, _) = Actor::spawn(None, Service, ()).await.unwrap();
        let node = Node::builder(stage.store.clone()).clock(stage.clock.clone());
        let node = node.supervised_by(service.get_cell()).start().await.unwrap();
        let (report, mut flushes) = mpsc::unbounded_channel();
        let for_worker = node.clone();
        let first = node.election("l").lead(move |term: Term| {
            let node = for_worker.clone();
            let report = report.clone();
            async move {
                term.quiescing().await;
                sleep(finishing).await;
                report.send(lock(&node, &term).await.is_ok())
            }
        });
        let first = first.await.unwrap();
        leads(&first).await;
        let second = stage.node("b").await.election("l").lead(obliging).await.unwrap();
        sleep(SECOND).await;
        if let Some(within) = shutdown {
            let node = node.clone();
            tokio::spawn(async move { node.shutdown(within).await });
            sleep(MS).await;
        }
        service.stop(None);
        service.wait(None).await.unwrap();
        assert_eq!(flushes.try_recv(), Ok(true));
        assert!(second.leading().is_some());
        assert_eq!(node.shutdown(SECOND).await, Stopped::Clean);
    }
}

struct NeverStarts;

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for NeverStarts {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), BoxError> {
        pending().await
    }
}

impl Worker for NeverStarts {
    fn notice(_: Notice) {}
}

#[tokio::test(start_paused = true)]
async fn a_stop_that_cuts_off_the_start_of_an_actor_is_not_clean() {
    let election =
        Stage::new().node("a").await.election("l").lead_actor(|_| (NeverStarts, ())).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(election.stop(SECOND).await, Stopped::Interrupted);
}

#[tokio::test(start_paused = true)]
async fn a_roster_that_cannot_be_read_cancels_no_warm_up() {
    let stage = Stage::new();
    let a = player(&stage, "a").await;
    let first = join(&a.node, Some(MS), MS).await;
    let _second = join(&stage.node("b").await, Some(6 * SECOND), MS).await;
    let stop = tokio::spawn(first.stop(20 * SECOND));
    sleep(100 * MS).await;
    a.faults.always(Verb::Candidates, Fault::Error(StoreErrorKind::Unreachable));
    assert_eq!(stop.await.unwrap(), Stopped::Clean);
    assert_eq!(a.steps(), ["asked", "proposed b", "ready b", "quiescing", "joined", "released b", "done b"]);
}

#[tokio::test(start_paused = true)]
async fn a_warm_up_is_dropped_when_its_replica_is_passed_over_or_begins_to_lead() {
    let stage = Stage::new();
    let first = join(&stage.node("a").await, Some(MS), SECOND).await;
    let drops = DropLog::default();
    let mut others = Vec::new();
    for id in ["b", "c"] {
        let drops = drops.clone();
        let election = stage.node(id).await.election("l").warm_up(move || {
            let probe = drops.clone().mark();
            async move {
                let _probe = probe;
                pending::<()>().await;
            }
        });
        others.push(election.lead(obeys).await.unwrap());
        sleep(SECOND).await;
    }
    let begun = Instant::now();
    assert_eq!(first.stop(10 * SECOND).await, Stopped::Clean);
    assert!(others[1].leading().is_some());
    assert_eq!(drops.times().iter().map(|at| (*at - begun).as_secs()).collect::<Vec<_>>(), [5, 6]);
}

#[tokio::test(start_paused = true)]
async fn a_warm_up_that_fails_twice_is_still_used_and_its_actor_is_awaited() {
    let stage = Stage::new();
    let a = player(&stage, "a").await;
    let first = join(&a.node, Some(MS), MS).await;
    let tries = AtomicU32::new(0);
    let second = stage.node("b").await.election("l").warm_up(move || {
        let tried = tries.fetch_add(1, Ordering::Relaxed);
        async move { if tried < 2 { Err("not yet") } else { Ok(()) } }
    });
    let _second = second.lead_actor(|_| (NeverStarts, ())).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(first.stop(10 * SECOND).await, Stopped::Clean);
    assert_eq!(
        a.steps()[4..11],
        ["declined b", "proposed b", "ready b", "quiescing", "joined", "released b", "starting b"]
    );
    let has_gap = |what: &Happening| matches!(what, Happening::Handoff { gap: Some(_), .. });
    assert_eq!(a.log.first(has_gap), None, "the start is unconfirmed");
}

#[tokio::test(start_paused = true)]
async fn a_candidate_that_is_stopped_in_its_warm_up_tells_the_leader_why_at_once() {
    let stage = Stage::new();
    let (node, log) = stage.told("a").await;
    let first = join(&node, Some(MS), MS).await;
    let second = join(&stage.node("b").await, Some(HANGS), MS).await;
    first.step_down(60 * SECOND, "testing");
    sleep(1300 * MS).await;
    let begun = Instant::now();
    assert_eq!(second.stop(60 * SECOND).await, Stopped::Clean);
    sleep(SECOND).await;
    let declined = log.first(|what| match what {
        Happening::Handoff { step: Step::Declined(_, why), .. } => why.contains("shutting down"),
        _ => false,
    });
    assert_at(declined.unwrap(), begun);
}

#[tokio::test(start_paused = true)]
async fn a_shorter_second_stop_ends_the_wait_of_a_ready_successor_earlier() {
    let stage = Stage::new();
    let first = join(&stage.node("a").await, Some(MS), 50 * SECOND).await;
    let node = stage.node("b").await;
    let second = join(&node, Some(MS), MS).await;
    let _third = join(&stage.node("c").await, Some(MS), MS).await;
    first.step_down(60 * SECOND, "testing");
    sleep(SECOND).await;
    let stop = tokio::spawn(second.stop(60 * SECOND));
    sleep(SECOND).await;
    let begun = Instant::now();
    assert_eq!(node.shutdown(10 * SECOND).await, Stopped::Clean);
    assert_eq!(begun.elapsed().as_secs(), 4);
    assert_eq!(stop.await.unwrap(), Stopped::Clean);
}

#[tokio::test(start_paused = true)]
async fn a_stop_whose_future_is_dropped_keeps_its_time() {
    let drops = DropLog::default();
    let node = Stage::new().node("a").await;
    let (election, _) = drops.lead(node.election("l")).await;
    let position = election.position();
    let begun = Instant::now();
    timeout(SECOND, election.stop(8 * SECOND)).await.unwrap_err();
    sleep(10 * SECOND).await;
    assert_at(drops.only().0, begun + 8 * SECOND);
    assert_eq!(*position.borrow(), Position::Stopped);
}

#[tokio::test(start_paused = true)]
async fn a_step_down_of_a_standby_does_not_lengthen_its_rest_after_a_later_term() {
    let stage = Stage::new();
    let first = join(&stage.node("a").await, Some(MS), MS).await;
    let (node, log) = stage.told("b").await;
    let second = join(&node, Some(MS), MS).await;
    second.step_down(SECOND, "testing");
    assert_eq!(first.stop(10 * SECOND).await, Stopped::Clean);
    sleep(SECOND).await;
    stage.force("l").await;
    sleep(6 * SECOND).await;
    assert_eq!(log.count("campaigning"), 2);
}
