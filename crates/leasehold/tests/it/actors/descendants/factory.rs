//! ractor's `Factory`, which links its workers.

use super::{
    LONG,
    plain::{Order, Plain, block_at},
};
use crate::actors::{
    stage::{MS, SECOND, Stage, TTL, leads},
    threads::{Gate, OtherRuntime, frozen},
};
use leasehold::{BoxError, Stopped, Term, Tree};
use ractor::{
    Actor,
    factory::{
        Factory, FactoryArguments, FactoryMessage, FactoryRef, Job, Worker, WorkerId, queues::DefaultQueue,
        routing::QueuerRouting, worker_builder,
    },
};
use std::time::Duration;
use tokio::time::sleep;

type Pool = Factory<(), Order, (), Clerk, QueuerRouting<(), Order>, DefaultQueue<(), Order>>;

#[derive(Clone, Default)]
struct Clerk {
    plain: Plain,
    flush: Duration,
}

impl Clerk {
    fn pool_args(&self) -> <Pool as Actor>::Arguments {
        let clerk = self.clone();
        FactoryArguments::builder()
            .worker_builder(Box::new(worker_builder(move |_| (clerk.clone(), ()))))
            .queue(DefaultQueue::default())
            .router(QueuerRouting::default())
            .num_initial_workers(2)
            .build()
    }
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Worker for Clerk {
    type Key = ();
    type Message = Order;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: WorkerId, _: &FactoryRef<(), Order>, (): ()) -> Result<(), BoxError> {
        Ok(())
    }

    async fn handle(
        &self,
        _: WorkerId,
        _: &FactoryRef<(), Order>,
        job: Job<(), Order>,
        (): &mut (),
    ) -> Result<(), BoxError> {
        match job.msg {
            Order::Write(length) => self.plain.write(length).await,
            Order::Block(gate) => block_at(&gate).await,
            _ => unreachable!("no test sends it"),
        }
        Ok(())
    }

    async fn post_stop(&self, _: WorkerId, _: &FactoryRef<(), Order>, (): &mut ()) -> Result<(), BoxError> {
        self.plain.write(self.flush).await;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn an_elected_factory_finishes_its_queue_and_its_workers_end_with_the_term() {
    for (flush, stopped) in [(Duration::ZERO, Stopped::Clean), (LONG, Stopped::Interrupted)] {
        let node = Stage::new().node("a").await;
        let plain = Plain::default();
        let clerk = Clerk { plain: plain.clone(), flush };
        let tree = move |_| {
            Tree::new(Pool::default(), clerk.pool_args())
                .stop_with(|pool| drop(pool.cast(FactoryMessage::DrainRequests)))
        };
        let election = node.election("l").lead_tree(tree).await.unwrap();
        leads(&election).await;
        sleep(MS).await;
        for _ in 0..6 {
            election.worker::<Pool>().unwrap().dispatch((), Order::Write(SECOND)).unwrap();
        }
        assert_eq!(election.stop(TTL).await, stopped);
        let writes = plain.writes().len();
        assert!(writes >= 60, "{writes}");
        sleep(TTL).await;
        assert_eq!(plain.writes().len(), writes, "I6");
    }
}

#[tokio::test(start_paused = true)]
async fn the_release_waits_for_a_job_that_blocks_in_a_factory_of_the_term() {
    let stage = Stage::new();
    let app = OtherRuntime::new(3);
    let (node, mut events) = app.node(&stage).await;
    let gate = Gate::default();
    let job = Order::Block(gate.clone());
    let (finish, finished) = tokio::sync::oneshot::channel::<()>();
    let (ending, ended) = tokio::sync::oneshot::channel();
    tokio::spawn(node.lease("l").hold(async |term: Term| {
        let pool = term.spawn_actor(Pool::default(), Clerk::default().pool_args()).unwrap();
        pool.dispatch((), job).unwrap();
        let _ = finished.await;
        ending.send(pool.get_cell()).unwrap();
    }));
    gate.reached().await;
    drop(finish);
    frozen(async { ended.await.unwrap().wait(None).await.unwrap() }).await;
    events.next("overrun").await;
    assert_eq!(stage.holder("l").await.as_deref(), Some("a"), "I6");
    gate.open();
    frozen(events.next("released")).await;
}
