//! Workers hold further leases while their node shuts down.

use super::fleet::SETTLED;
use crate::actors::stage::{MS, SECOND, Stage};
use leasehold::{BoxError, HoldError, Node, Stopped, Term, shards::Shards};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep},
};

const WARM_UP: Duration = Duration::from_secs(3);
const SHUTDOWN: Duration = Duration::from_secs(20);

async fn start_node(stage: &Stage, id: &str) -> Node {
    Node::builder(Arc::new(stage.memory.peer())).replica(id).clock(stage.clock.clone()).start().await.unwrap()
}

/// A replica that leads both shards of a group, and a successor that has just joined.
struct Pair {
    leaver: Node,
    /// For each term of the successor, whether it began with a warm-up and a note.
    takeovers: mpsc::UnboundedReceiver<bool>,
    _groups: [Shards; 2],
}

impl Pair {
    async fn start<Fut>(stage: &Stage, work: impl Fn(Node, Term) -> Fut + Send + Sync + 'static) -> Self
    where
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let leaver = start_node(stage, "leaver").await;
        let node = leaver.clone();
        let leaving = leaver.shards("g", 2).lead(move |_, term| {
            let work = work(node.clone(), term.clone());
            async move {
                work.await?;
                Ok::<_, BoxError>(term.leave_as(1, &0)?)
            }
        });
        let leaving = leaving.await.unwrap();
        sleep(SETTLED).await;

        let (report, takeovers) = mpsc::unbounded_channel();
        let staying = start_node(stage, "successor").await.shards("g", 2).warm_up(async |_| {
            sleep(WARM_UP).await;
            Ok::<_, BoxError>(())
        });
        let staying = staying.lead(move |_, term| {
            let _ = report.send(term.take_warmed::<()>().is_some() && term.inherited().is_some());
            async move {
                term.quiescing().await;
            }
        });
        let staying = staying.await.unwrap();
        sleep(SECOND).await;
        Self { leaver, takeovers, _groups: [leaving, staying] }
    }

    async fn assert_warm_shutdown(mut self, case: &str) {
        let begun = Instant::now();
        assert_eq!(self.leaver.shutdown(SHUTDOWN).await, Stopped::Clean, "{case}");
        assert!(begun.elapsed() < WARM_UP + 2 * SECOND, "{case}: {:?}", begun.elapsed());
        for _ in 0..2 {
            assert_eq!(self.takeovers.recv().await, Some(true), "I31: {case}");
        }
    }
}

async fn batch(_: Term) -> Result<(), BoxError> {
    sleep(700 * MS).await;
    Ok(())
}

async fn nested_batch(node: Node) -> Result<(), HoldError> {
    node.lease("inner").hold(batch).await.map(drop)
}

/// Runs one batch in its handler.
struct Child(Node);

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Child {
    type Msg = ();
    type State = Option<oneshot::Sender<Result<(), HoldError>>>;
    type Arguments = Self::State;

    async fn pre_start(
        &self,
        me: ActorRef<()>,
        done: Self::State,
    ) -> Result<Self::State, ActorProcessingErr> {
        me.cast(())?;
        Ok(done)
    }

    async fn handle(
        &self,
        _: ActorRef<()>,
        (): (),
        done: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let _ = done.take().unwrap().send(nested_batch(self.0.clone()).await);
        Ok(())
    }
}

async fn hold_once(form: &str, node: Node, term: &Term) -> Result<(), HoldError> {
    let lease = node.lease("repo");
    let (done, result) = oneshot::channel();
    match form {
        "exclusive" => lease.hold(batch).await.map(drop),
        "shared" => lease.shared().hold_scoped(batch).await.map(drop),
        "semaphore" => node.semaphore("places", 1).hold(|_, term| batch(term)).await.map(drop),
        "nested" => lease.hold(|_| nested_batch(node)).await.map(drop),
        "several" => lease.and("other").hold(|_| nested_batch(node)).await.map(drop),
        "task" => {
            term.spawn(async move { drop(done.send(nested_batch(node).await)) });
            result.await.unwrap()
        }
        "blocking" => {
            let lease = term.spawn_blocking(move |_| node.lease("repo")).await.unwrap();
            lease.hold(batch).await.map(drop)
        }
        "actor" => {
            term.spawn_actor(Child(node), Some(done)).unwrap();
            result.await.unwrap()
        }
        _ => unreachable!(),
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_worker_gets_its_holds_until_its_successor_has_warmed_up() {
    for form in ["exclusive", "shared", "semaphore", "nested", "several", "task", "blocking", "actor"] {
        let batches = Arc::new(Mutex::new(0));
        let counted = batches.clone();
        let work = move |node: Node, term: Term| {
            let counted = counted.clone();
            async move {
                loop {
                    match hold_once(form, node.clone(), &term).await {
                        Ok(()) => *counted.lock().unwrap() += 1,
                        Err(_) if term.is_quiescing() => return Ok(()),
                        Err(error) => return Err(error.into()),
                    }
                }
            }
        };
        let pair = Pair::start(&Stage::new(), work).await;
        *batches.lock().unwrap() = 0;
        pair.assert_warm_shutdown(form).await;
        assert!(*batches.lock().unwrap() >= 4, "{form}: {batches:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_hold_is_asked_to_stop_with_its_worker_and_gets_the_time_that_is_left() {
    let stage = Stage::new();
    let pair = Pair::start(&stage, async |node: Node, term: Term| {
        let held = node.lease("repo").shared().hold(async |repo| Ok::<_, BoxError>(repo.quiescing().await));
        let within = held.await?.output;
        assert!(term.is_quiescing());
        // The node keeps 2 s for its releases.
        assert!((14 * SECOND..=15 * SECOND).contains(&within), "{within:?}");
        Ok(())
    });
    pair.await.assert_warm_shutdown("a long hold").await;
}

#[tokio::test(start_paused = true)]
async fn a_wait_behind_a_writer_ends_when_the_worker_is_asked_to_stop() {
    let stage = Stage::new();
    let _writer = tokio::spawn(start_node(&stage, "writer").await.lease("repo").hold(until_stopped));
    let pair = Pair::start(&stage, async |node: Node, term: Term| {
        let waited = node.lease("repo").shared().hold(batch).await;
        assert!(matches!(waited, Err(HoldError::Stopped { .. })), "{waited:?}");
        assert!(term.is_quiescing());
        assert!(matches!(node.lease("free").hold(batch).await, Err(HoldError::Stopped { .. })));
        Ok(())
    });
    pair.await.assert_warm_shutdown("behind a writer").await;
}

#[tokio::test(start_paused = true)]
async fn a_hold_is_told_the_time_of_a_later_and_shorter_shutdown() {
    let (report, mut times) = mpsc::unbounded_channel();
    let work = move |node: Node, _| {
        let report = report.clone();
        async move {
            let _ = node
                .lease("repo")
                .shared()
                .hold(async move |repo| report.send(repo.quiescing().await))
                .await?;
            Ok(())
        }
    };
    let pair = Pair::start(&Stage::new(), work).await;
    let _ = tokio::join!(pair.leaver.shutdown(60 * SECOND), async {
        sleep(100 * MS).await;
        pair.leaver.shutdown(2 * SECOND).await
    });
    let within = times.recv().await.unwrap();
    assert!(within <= 2 * SECOND, "{within:?}");
}

async fn until_stopped(term: Term) -> Result<Instant, BoxError> {
    term.quiescing().await;
    Ok(Instant::now())
}

#[tokio::test(start_paused = true)]
async fn other_holds_do_not_wait_for_a_worker() {
    let stage = Stage::new();
    let other_node = start_node(&stage, "other").await;
    let for_workers = other_node.clone();
    let pair = Pair::start(&stage, move |_, term| {
        let hold = for_workers.lease("repo").shared().hold(until_stopped);
        async move {
            let _ = hold.await?;
            term.quiescing().await;
            Ok(())
        }
    });
    let pair = pair.await;
    let unrelated = tokio::spawn(pair.leaver.lease("unrelated").hold(until_stopped));
    sleep(SECOND).await;

    let begun = Instant::now();
    assert_eq!(other_node.shutdown(SHUTDOWN).await, Stopped::Clean);
    assert!(begun.elapsed() < SECOND, "another node waits for the worker");
    let begun = Instant::now();
    pair.assert_warm_shutdown("other holds").await;
    assert_eq!(unrelated.await.unwrap().unwrap().output, begun);
}

#[tokio::test(start_paused = true)]
async fn a_hold_that_has_outlived_its_worker_is_stopped_at_once() {
    let node = start_node(&Stage::new(), "a").await;
    let (report, mut holds) = mpsc::unbounded_channel();
    let for_workers = node.clone();
    let group = node.shards("g", 1).lead(move |_, _| {
        let _ = report.send(tokio::spawn(for_workers.lease("repo").shared().hold(until_stopped)));
        async { Err::<(), BoxError>("it fails".into()) }
    });
    let _group = group.await.unwrap();
    let hold = holds.recv().await.unwrap();
    sleep(10 * MS).await;

    let begun = Instant::now();
    assert_eq!(node.shutdown(SHUTDOWN).await, Stopped::Clean);
    assert_eq!(hold.await.unwrap().unwrap().output, begun);
}

#[tokio::test(start_paused = true)]
async fn a_shorter_shutdown_ends_the_wait_of_a_worker_that_is_already_stopping() {
    let stage = Stage::new();
    let _writer = tokio::spawn(start_node(&stage, "writer").await.lease("repo").hold(until_stopped));
    sleep(SECOND).await;
    let node = start_node(&stage, "a").await;
    let for_worker = node.clone();
    let election = node.election("e").lead(move |term| {
        let hold = for_worker.lease("repo").hold(batch);
        async move {
            let _ = hold.await;
            Ok::<_, BoxError>(term.leave_as(1, &0)?)
        }
    });
    let _election = election.await.unwrap();
    sleep(SETTLED).await;
    let (first, _) = tokio::join!(node.shutdown(60 * SECOND), async {
        sleep(500 * MS).await;
        node.shutdown(2 * SECOND).await
    });
    assert_eq!(first, Stopped::Clean);
}

#[tokio::test(start_paused = true)]
async fn a_long_hold_that_is_granted_after_the_stop_does_not_delay_the_shutdown() {
    let stage = Stage::new();
    let node = start_node(&stage, "a").await;
    let mut elections = Vec::new();
    for name in ["e", "f"] {
        let for_worker = node.clone();
        let election = node.election(name).lead(move |_| {
            let hold = for_worker.lease("repo").hold(until_stopped);
            async move { drop(hold.await) }
        });
        elections.push(election.await.unwrap());
    }
    sleep(SETTLED).await;
    let begun = Instant::now();
    assert_eq!(node.shutdown(60 * SECOND).await, Stopped::Clean);
    assert!(begun.elapsed() < 2 * SECOND, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_holds_until_it_is_refused_does_not_spin() {
    let stage = Stage::new();
    let node = start_node(&stage, "a").await;
    let rounds = Arc::new(Mutex::new(0));
    let for_worker = node.clone();
    let counted = rounds.clone();
    let election = node.election("e").lead(move |term| {
        let node = for_worker.clone();
        let counted = counted.clone();
        async move {
            // The limit only keeps the test from hanging.
            for _ in 0..1000 {
                let term = term.clone();
                let held = node.lease("repo").hold(move |_| until_stopped(term)).await;
                if matches!(held, Err(HoldError::Stopped { .. })) {
                    break;
                }
                *counted.lock().unwrap() += 1;
            }
        }
    });
    let _election = election.await.unwrap();
    sleep(SETTLED).await;
    let _ = node.shutdown(SHUTDOWN).await;
    let rounds = *rounds.lock().unwrap();
    assert!(rounds < 10, "{rounds}");
}
