//! Leaders and successors that are stopped, and the holds that their work still needs.

use super::{
    super::stage::{DropLog, Lines, MS, SECOND, Stage, assert_at, leads, name_of, obeys},
    player::{obliging, player, to},
};
use leasehold::{
    BoxError, Election, HoldError, Node, Notice, Stopped, Term, Worker,
    handoff::{Ending, Kept, To, Vacated},
    observe::Happening,
};
use leasehold_core::{StoreErrorKind, Verb, WorkEnd};
use leasehold_testkit::Fault;
use ractor::{Actor, ActorRef};
use std::{
    future::pending,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

const HANGS: Duration = Duration::from_hours(1);
const COLD: &str = "the next leader may start without its warm-up";

/// A candidate behind all earlier ones. Its warm-up fails if it has no time.
async fn join(node: &Node, warm_up: Option<Duration>, finishing: Duration) -> Election {
    let election = node.election("l").warm_up(move || async move {
        sleep(warm_up.ok_or("no cache")?).await;
        Ok::<_, BoxError>(())
    });
    let election = election.lead(move |term: Term| async move {
        term.quiescing().await;
        sleep(finishing).await;
    });
    let election = election.await.unwrap();
    sleep(SECOND).await;
    election
}

async fn lock(node: &Node, term: &Term) -> Result<(), HoldError> {
    let lease = node.lease("index").and("log").for_term(term);
    lease.hold(|_| sleep(100 * MS)).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn a_cold_start_is_one_warning_with_its_cause() {
    for (warm_up, cause) in [
        (Some(SECOND), None),
        // It is chosen cold, and catches up while the old worker finishes.
        (Some(4 * SECOND), None),
        (Some(HANGS), Some("c was not ready after half of the time to stop")),
        (None, Some("c has declined: no cache")),
    ] {
        let (lines, _guard) = Lines::capture();
        let stage = Stage::new();
        let first = join(&stage.node("a").await, Some(SECOND), 2 * SECOND).await;
        let second = join(&stage.node("b").await, Some(HANGS), MS).await;
        let third = join(&stage.node("c").await, warm_up, MS).await;
        assert_eq!(first.stop(10 * SECOND).await, Stopped::Clean);
        let warnings = lines.with(COLD);
        assert_eq!(warnings.len(), usize::from(cause.is_some()), "{warnings:?}");
        assert!(
            warnings.iter().all(|line| line.contains("WARN") && line.contains(cause.unwrap())),
            "{warnings:?}"
        );
        let _ = tokio::join!(second.stop(SECOND), third.stop(SECOND));
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_that_all_stop_warn_of_no_cold_start() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let first = join(&stage.node("a").await, Some(SECOND), MS).await;
    let second = join(&stage.node("b").await, Some(SECOND), MS).await;
    let stop = tokio::spawn(first.stop(10 * SECOND));
    sleep(700 * MS).await;
    assert_eq!(second.stop(10 * SECOND).await, Stopped::Clean);
    assert_eq!(stop.await.unwrap(), Stopped::Clean);
    assert_eq!(lines.with("WARN"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_ready_successor_that_is_stopped_waits_for_the_lease_for_half_of_its_time() {
    for (finishing, terms, waits) in [(3 * SECOND, 1, 2 * SECOND), (30 * SECOND, 0, 5 * SECOND)] {
        let stage = Stage::new();
        let first = join(&stage.node("a").await, Some(MS), finishing).await;
        let (node, log) = stage.told("b").await;
        let second = join(&node, Some(MS), MS).await;
        first.step_down(60 * SECOND, "testing");
        sleep(SECOND).await;
        let begun = Instant::now();
        assert_eq!(second.stop(10 * SECOND).await, Stopped::Clean);
        assert_eq!(log.count("acquired"), terms, "I31");
        assert!((waits..waits + 100 * MS).contains(&begun.elapsed()), "{:?}", begun.elapsed());
    }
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

#[tokio::test(start_paused = true)]
async fn holds_that_name_their_term_work_until_shortly_before_its_deadline() {
    let node = Stage::new().node("a").await;
    let for_worker = node.clone();
    let election = node.election("l").lead(move |term: Term| {
        let node = for_worker.clone();
        async move { while lock(&node, &term).await.is_ok() {} }
    });
    let _election = election.await.unwrap();
    sleep(SECOND).await;
    let begun = Instant::now();
    assert_eq!(node.shutdown(12 * SECOND).await, Stopped::Clean);
    assert!((9 * SECOND..9200 * MS).contains(&begun.elapsed()), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_hold_that_names_a_term_is_stopped_when_that_is_over() {
    let node = Stage::new().node("a").await;
    let for_work = node.clone();
    let outer = tokio::spawn(node.lease("outer").hold(async move |term| {
        tokio::spawn(for_work.semaphore("inner", 2).for_term(&term).hold(|_, inner| obeys(inner)));
        term.quiescing().await;
        sleep(2 * SECOND).await;
        assert!(for_work.store().inspect(&name_of("inner/place/0")).await.unwrap().claim().is_some());
    }));
    sleep(SECOND).await;
    let begun = Instant::now();
    assert_eq!(node.shutdown(60 * SECOND).await, Stopped::Clean);
    assert!(begun.elapsed() < 3 * SECOND, "{:?}", begun.elapsed());
    assert!(outer.await.unwrap().is_ok());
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
async fn a_cold_start_names_a_store_or_a_successor_that_has_failed() {
    for (of_leader, verb, fault, cause) in [
        (true, Verb::Renew, Fault::Slow(1500 * MS), "the store is too slow"),
        (true, Verb::Candidates, Fault::Hang, "the candidates could not be read"),
        (false, Verb::Acquire, Fault::Hang, "b was ready; released, but the successor did not acquire"),
    ] {
        let (lines, _guard) = Lines::capture();
        let stage = Stage::new();
        let players = [player(&stage, "a").await, player(&stage, "b").await];
        let first = join(&players[0].node, Some(MS), MS).await;
        let _second = join(&players[1].node, Some(MS), MS).await;
        players[usize::from(!of_leader)].faults.always(verb, fault);
        sleep(10 * SECOND).await;
        assert_eq!(first.stop(6 * SECOND).await, Stopped::Clean);
        assert!(matches!(&lines.with(COLD)[..], [line] if line.contains(cause)), "{:?}", lines.with(COLD));
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_ends_during_the_search_is_a_warning_only_with_a_warm_up() {
    for has_warm_up in [true, false] {
        let (lines, _guard) = Lines::capture();
        let stage = Stage::new();
        let mut first = stage.node("a").await.election("l");
        if has_warm_up {
            first = first.warm_up(async || ());
        }
        let first = first.lead(|_| sleep(2 * SECOND)).await.unwrap();
        leads(&first).await;
        let _second = join(&stage.node("b").await, Some(3 * SECOND), MS).await;
        assert_eq!(first.stop(20 * SECOND).await, Stopped::Clean);
        assert_eq!(
            lines.with("the worker has ended before a successor was ready").len(),
            usize::from(has_warm_up)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_has_resumed_keeps_its_holds_in_a_later_shutdown() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let for_worker = node.clone();
    let first = node.election("l").lead(move |_| {
        let hold = for_worker.lease("index").hold(obeys);
        async { hold.await.map(drop) }
    });
    let first = first.await.unwrap();
    leads(&first).await;
    let second = join(&stage.node("b").await, Some(2 * SECOND), MS).await;
    let (handover, ()) = tokio::join!(first.hand_off(To::Anyone, 20 * SECOND, "testing"), async {
        sleep(3 * SECOND).await;
        second.decline("not now");
    });
    assert_eq!(handover.unwrap().ending, Ending::Aborted(Kept::Withdrawn));
    second.accept();
    let begun = Instant::now();
    assert_eq!(node.shutdown(20 * SECOND).await, Stopped::Clean);
    assert_eq!(begun.elapsed().as_secs(), 2, "I31");
}

#[tokio::test(start_paused = true)]
async fn a_second_shutdown_neither_forgets_an_interruption_nor_lengthens_the_first() {
    let node = Stage::new().node("a").await;
    let deaf = node.election("deaf").lead(|_| pending::<()>()).await.unwrap();
    let for_worker = node.clone();
    let busy = node.election("busy").lead(move |term: Term| {
        let node = for_worker.clone();
        async move { while lock(&node, &term).await.is_ok() {} }
    });
    let _busy = busy.await.unwrap();
    sleep(SECOND).await;
    let begun = Instant::now();
    let results = tokio::join!(node.shutdown(12 * SECOND), async {
        assert_eq!(deaf.stop(SECOND).await, Stopped::Interrupted);
        node.shutdown(60 * SECOND).await
    });
    assert_eq!(results, (Stopped::Interrupted, Stopped::Interrupted));
    assert_eq!(begun.elapsed().as_secs(), 9);
}

#[tokio::test(start_paused = true)]
async fn a_running_hold_that_names_its_term_follows_a_shorter_second_shutdown() {
    let node = Stage::new().node("a").await;
    let for_worker = node.clone();
    let election = node.election("l").lead(move |term: Term| {
        let hold = for_worker.lease("index").for_term(&term).hold(obeys);
        let node = for_worker.clone();
        async move {
            let _ = hold.await;
            assert!(matches!(lock(&node, &term).await, Err(HoldError::Stopped { .. })));
        }
    });
    let _election = election.await.unwrap();
    sleep(SECOND).await;
    let begun = Instant::now();
    let (stopped, _) = tokio::join!(node.shutdown(600 * SECOND), async {
        sleep(SECOND).await;
        node.shutdown(12 * SECOND).await
    });
    assert_eq!(stopped, Stopped::Clean);
    assert_eq!(begun.elapsed().as_secs(), 10);
    let record = node.store().inspect(&name_of("l")).await.unwrap();
    assert_eq!(record.predecessor.ended().unwrap().work, WorkEnd::Finished);
}

#[tokio::test(start_paused = true)]
async fn a_hold_gets_no_more_time_than_its_worker_has() {
    let node = Stage::new().node("a").await;
    let (report, mut times) = mpsc::unbounded_channel();
    let for_worker = node.clone();
    let election = node.election("l").lead(move |_| {
        let report = report.clone();
        let hold = for_worker.lease("index").hold(async move |index| report.send(index.quiescing().await));
        async { hold.await.map(drop) }
    });
    let election = election.await.unwrap();
    sleep(SECOND).await;
    drop(election);
    sleep(SECOND).await;
    assert_eq!(node.shutdown(60 * SECOND).await, Stopped::Clean);
    assert_eq!(times.try_recv(), Ok(4 * SECOND), "a dropped election has 5 s");
}
