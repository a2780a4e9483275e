//! The tree: whatever ends a link of it ends the work, and nothing is released that was not joined.

use super::stage::{DropLog, MS, SECOND, Stage, TTL, leads, rests, until};
use leasehold::{
    BoxError, Election, Node, Notice, Position, Stopped, Term, Worker,
    observe::{Happening, Standing},
    store::{Clock, LostCause, Moment, Stale, TokioClock},
};
use leasehold_testkit::steps::ok;
use ractor::{Actor, ActorCell, ActorRef, ActorStatus, SupervisionEvent};
use std::{
    future::pending,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

/// A worker that never ends, and shows where it hangs in the tree.
#[derive(Clone, Default)]
struct Leaf {
    hangs_in_start: bool,
    shown: Arc<OnceLock<ActorCell>>,
    drops: DropLog,
}

impl Leaf {
    async fn stand(&self, node: &Node, name: &str) -> Election {
        let leaf = self.clone();
        node.election(name).lead_actor(move |term| (leaf.clone(), term)).await.unwrap()
    }

    async fn cell(&self) -> ActorCell {
        until("it works", || self.shown.get().is_some()).await;
        self.shown.get().unwrap().clone()
    }

    async fn hang(&self, me: &ActorRef<()>, term: &Term) -> Result<(), BoxError> {
        self.shown.get_or_init(|| me.get_cell());
        let _dropped = self.drops.probe(term);
        pending().await
    }
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Leaf {
    type Msg = ();
    type State = Term;
    type Arguments = Term;

    async fn pre_start(&self, me: ActorRef<()>, term: Term) -> Result<Term, BoxError> {
        if self.hangs_in_start {
            self.hang(&me, &term).await?;
        }
        me.cast(())?;
        Ok(term)
    }

    async fn handle(&self, me: ActorRef<()>, (): (), term: &mut Term) -> Result<(), BoxError> {
        self.hang(&me, term).await
    }
}

impl Worker for Leaf {
    fn notice(_: Notice) {}
}

/// How far above the worker.
const LINKS: [&str; 5] = ["worker", "renewer", "holder", "election", "root"];

fn ancestor(leaf: &ActorCell, links: usize) -> ActorCell {
    (0..links).fold(leaf.clone(), |cell, _| cell.try_get_supervisor().unwrap())
}

/// I4, I5, B84: the worker goes at once with whatever ends above it, its checks fail from then on, and its lease is
/// taken by nobody before its ttl is over, unless its holder lives to release it.
#[tokio::test(start_paused = true)]
async fn the_end_of_any_link_above_the_work_ends_the_work_at_once() {
    for (links, name) in LINKS.into_iter().enumerate() {
        for kill in [true, false] {
            let stage = Stage::new();
            let (a, log) = stage.told("a").await;
            let b = stage.sound("b").await;
            let worker = Leaf::default();
            let mut election = worker.stand(&a, "l").await;
            let (first, leaf, drops) = (leads(&election).await, worker.cell().await, &worker.drops);
            let rival = b.election("l").lead(|_| pending::<()>()).await.unwrap();
            sleep(SECOND).await;

            let target = ancestor(&leaf, links);
            let begun = Instant::now();
            if kill {
                target.kill();
            } else {
                target.stop(None);
            }
            if links == 0 && !kill {
                // An actor finishes the message in hand before it stops: this one never does.
                sleep(SECOND).await;
                assert!(drops.is_empty());
                continue;
            }
            target.wait(None).await.unwrap();
            leaf.wait(None).await.unwrap();
            let (at, trusted) = drops.only();
            assert!(at - begun <= MS, "{name}: the work outlived it by {:?}", at - begun);
            // A worker that is killed by somebody else is still covered at that moment; by its own tree, never.
            assert!(!trusted || links <= 1 || !kill || links == 0, "{name}");
            sleep(MS).await;

            match name {
                // The holder lives: the work is joined, and the lease is released.
                "worker" | "renewer" => {
                    assert_eq!(log.count("released"), 1, "{name}: {:?}", log.names());
                    timeout(SECOND, leads(&rival)).await.expect("released");
                }
                // Nobody could say that the work has been joined: the lease expires.
                _ => {
                    assert_eq!(log.count("released"), 0, "{name}");
                    assert_eq!(rival.leading(), None, "{name}");
                    let fence = timeout(TTL, leads(&rival)).await.expect("expired");
                    assert!(fence > first);
                }
            }
            if name != "worker" {
                assert_eq!(log.count("lost"), 1, "{name}: {:?}", log.names());
                let told =
                    log.first(|what| matches!(what, Happening::Lost { cause: LostCause::RenewerEnded }));
                assert!(told.unwrap() - begun <= 2 * MS, "{name}");
            }
            let mut last = None;
            while let Ok(Some(stood)) = timeout(MS, election.standings().next()).await {
                last = Some(stood.standing);
            }
            assert!(matches!(last, Some(Standing::Lost { .. })), "{name}: {last:?}");
            if links >= 3 {
                assert_eq!(*election.position().borrow(), Position::Stopped, "{name}");
                assert!(
                    timeout(SECOND, election.standings().next()).await.unwrap().is_none(),
                    "the stream ends"
                );
                if name == "root" {
                    timeout(SECOND, a.stopped()).await.expect("whatever ended it");
                    assert_eq!(a.shutdown(SECOND).await, Stopped::Killed, "nothing was released");
                }
            } else {
                // Back into the line, and in its turn again.
                assert_eq!(rival.stop(SECOND).await, Stopped::Interrupted);
                let again = leads(&election).await;
                assert!(again > first);
            }
        }
    }
}

/// A clock that can be made to panic once.
#[derive(Debug, Clone)]
struct Brittle(TokioClock, Arc<AtomicBool>);

impl Clock for Brittle {
    fn now(&self) -> Moment {
        assert!(!self.1.swap(false, Ordering::SeqCst), "planned: the clock panics");
        self.0.now()
    }
}

/// I5: the renewer's panic is the loss, and the election goes on.
#[tokio::test(start_paused = true)]
async fn a_panicking_renewer_ends_its_worker_and_not_the_election() {
    let stage = Stage::new();
    let breaks = Arc::new(AtomicBool::new(false));
    let clock = Brittle(TokioClock::new(), breaks.clone());
    let node = Node::builder(stage.store.clone()).clock(Arc::new(clock)).start().await.unwrap();
    let drops = DropLog::default();
    let (election, term) = drops.lead(node.election("l")).await;
    let first = leads(&election).await;
    // Of all that runs now, the renewer is the next to look at the clock: it is told of a refusal.
    breaks.store(true, Ordering::SeqCst);
    term.outranked(Stale { presented: first, highest: first });
    rests(&election).await;
    assert!(!breaks.load(Ordering::SeqCst), "it did panic");
    assert_eq!(drops.count(), 1);
    assert!(leads(&election).await > first);
}

/// I5, I6: a shutdown that is out of time kills the tree from its root; nothing is released by that.
#[tokio::test(start_paused = true)]
async fn a_shutdown_out_of_time_kills_the_work_and_releases_nothing() {
    let stage = Stage::new();
    let (a, log) = stage.told("a").await;
    let b = stage.sound("b").await;
    let leaf = Leaf::default();
    let _election = leaf.stand(&a, "l").await;
    let (cell, acquired) = (leaf.cell().await, Instant::now());
    assert_eq!(a.shutdown(std::time::Duration::ZERO).await, Stopped::Killed);
    assert_eq!((cell.get_status(), leaf.drops.count()), (ActorStatus::Stopped, 1));
    assert_eq!(log.count("released"), 0);
    let fate = b
        .lease("l")
        .hold(|term| async move { ok(term.predecessor().end_reason().as_str()) })
        .await
        .unwrap()
        .output;
    assert_eq!(fate, "expired");
    assert!(acquired.elapsed() >= TTL - 20 * MS, "{:?}", acquired.elapsed());
}

/// I5: what the lifecycle guard of ractor does not reach: a worker that is still starting is no child yet, and the
/// tasks of a term are no actors.
#[tokio::test(start_paused = true)]
async fn a_kill_reaches_a_worker_that_is_starting_and_the_tasks_of_a_term() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let (leaf, starting) = (Leaf::default(), Leaf { hangs_in_start: true, ..Leaf::default() });
    let _elections = [leaf.stand(&node, "leaf").await, starting.stand(&node, "starting").await];
    let tasks = DropLog::default();
    let _spawns = node.election("tasks").lead({
        let tasks = tasks.clone();
        move |term: Term| {
            let task = tasks.work()(term.clone());
            term.spawn(async move { drop(task.await) });
            pending::<()>()
        }
    });
    let _spawns = _spawns.await.unwrap();
    sleep(SECOND).await;
    let dropped = || [&leaf.drops, &starting.drops, &tasks].map(DropLog::count);
    assert_eq!(dropped(), [0; 3]);
    ancestor(&leaf.cell().await, 4).kill();
    sleep(MS).await;
    assert_eq!(dropped(), [1; 3]);
}

/// The service's own supervisor. It reports each child that has ended, and keeps running.
struct Service(mpsc::UnboundedSender<()>);

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Service {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), BoxError> {
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<()>,
        event: SupervisionEvent,
        (): &mut (),
    ) -> Result<(), BoxError> {
        if matches!(event, SupervisionEvent::ActorTerminated(..) | SupervisionEvent::ActorFailed(..)) {
            let _ = self.0.send(());
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_supervisor_is_told_of_the_end_of_its_node_and_its_own_end_ends_the_work() {
    let (stage, drops, (tell, mut told)) = (Stage::new(), DropLog::default(), mpsc::unbounded_channel());
    let (service, _) = Actor::spawn(None, Service(tell), ()).await.unwrap();
    let start = || {
        Node::builder(stage.store.clone())
            .clock(stage.clock.clone())
            .supervised_by(service.get_cell())
            .start()
    };
    assert_eq!(start().await.unwrap().shutdown(SECOND).await, Stopped::Clean);
    assert_eq!(timeout(SECOND, told.recv()).await, Ok(Some(())));

    let node = start().await.unwrap();
    let held = tokio::spawn(node.lease("l").hold(drops.work()));
    sleep(SECOND).await;
    service.kill();
    timeout(SECOND, node.stopped()).await.unwrap();
    assert!(timeout(SECOND, held).await.unwrap().unwrap().is_err());
    until("the work is dropped", || drops.count() == 1).await;
}
