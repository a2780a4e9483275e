//! A supervision tree that knows nothing of leases, and does what the test tells it.

use crate::actors::{stage::MS, threads::Gate};
use leasehold::{BoxError, Notice, Term, Worker};
use leasehold_testkit::steps::within;
use ractor::{Actor, ActorRef, RpcReplyPort, SupervisionEvent};
use std::time::Duration;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

pub(super) const STEP: Duration = MS.saturating_mul(100);

/// Each actor of a tree. Its argument is the number of levels below it.
#[derive(Clone, Default)]
pub(super) struct Plain {
    pub(super) journal: watch::Sender<Journal>,
    pub(super) awaits_children: bool,
    pub(super) start_takes: Duration,
    /// If set, it goes on after the failure of a child, and this pause.
    pub(super) backoff: Option<Duration>,
    pub(super) fails_in: Option<&'static str>,
}

#[derive(Default)]
pub(super) struct Journal {
    /// In the order of their `pre_start`.
    pub(super) actors: Vec<ActorRef<Order>>,
    pub(super) started: usize,
    pub(super) writes: Vec<Instant>,
    pub(super) post_stops: usize,
}

pub(super) enum Order {
    Write(Duration),
    WriteBlocking(Term),
    Hang,
    /// How long its `post_stop` writes.
    SetFlush(Duration),
    Spawn(RpcReplyPort<ActorRef<Self>>),
    Block(Gate),
    /// Blocks, and then starts a child that drains for ever, without an `.await` at which it could be killed.
    BlockAndSpawn(Gate),
    Stop,
    Fail,
    Panic,
    Nothing,
}

#[cfg(feature = "cluster")]
impl ractor::Message for Order {}

impl Plain {
    /// Waits until so many actors have started, and returns them, parents first.
    pub(super) async fn started<const N: usize>(&self) -> [ActorRef<Order>; N] {
        let mut journal = self.journal.subscribe();
        let journal = within(journal.wait_for(|journal| journal.started >= N)).await.unwrap();
        std::array::from_fn(|at| journal.actors[at].clone())
    }

    pub(super) fn writes(&self) -> Vec<Instant> {
        self.journal.borrow().writes.clone()
    }

    pub(super) async fn write(&self, length: Duration) {
        for _ in 0..length.as_millis() / STEP.as_millis() {
            self.journal.send_modify(|journal| journal.writes.push(Instant::now()));
            sleep(STEP).await;
        }
    }

    fn pass(&self, hook: &str) -> Result<(), BoxError> {
        if self.fails_in == Some(hook) { Err(format!("planned in {hook}").into()) } else { Ok(()) }
    }
}

#[expect(clippy::disallowed_methods, reason = "users drain their actors")]
pub(super) fn drain_for(actor: &ActorRef<Order>, length: Duration) {
    let _ = actor.cast(Order::Write(length));
    let _ = actor.drain();
}

/// It yields first, because tokio keeps the task that was woken last on this thread. That may be the actor's parent.
pub(super) async fn block_at(gate: &Gate) {
    tokio::task::yield_now().await;
    gate.block();
}

pub(super) fn stop_for(actor: &ActorRef<Order>, length: Duration) {
    actor.cast(Order::SetFlush(length)).unwrap();
    actor.cast(Order::Stop).unwrap();
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Plain {
    type Msg = Order;
    type State = Duration;
    type Arguments = u8;

    async fn pre_start(&self, me: ActorRef<Order>, levels: u8) -> Result<Duration, BoxError> {
        self.journal.send_modify(|journal| journal.actors.push(me.clone()));
        if levels > 0 {
            spawn_below(self.clone(), me, levels - 1).await?;
        }
        self.write(self.start_takes).await;
        self.pass("pre_start")?;
        Ok(Duration::ZERO)
    }

    async fn post_start(&self, _: ActorRef<Order>, _: &mut Duration) -> Result<(), BoxError> {
        self.journal.send_modify(|journal| journal.started += 1);
        self.pass("post_start")
    }

    async fn handle(&self, me: ActorRef<Order>, order: Order, flush: &mut Duration) -> Result<(), BoxError> {
        match order {
            Order::Write(length) => self.write(length).await,
            Order::WriteBlocking(term) => {
                term.spawn_blocking(drop).await?;
                self.write(STEP).await;
            }
            Order::Hang => std::future::pending().await,
            Order::SetFlush(length) => *flush = length,
            Order::Spawn(reply) => drop(reply.send(spawn_below(self.clone(), me, 0).await?)),
            Order::Block(gate) => block_at(&gate).await,
            Order::BlockAndSpawn(gate) => {
                block_at(&gate).await;
                drain_for(&spawn_below(self.clone(), me, 0).await?, Duration::MAX);
            }
            Order::Stop => me.stop(Some("done".into())),
            Order::Fail => return Err("planned".into()),
            Order::Panic => panic!("planned"),
            Order::Nothing => {}
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<Order>,
        event: SupervisionEvent,
        _: &mut Duration,
    ) -> Result<(), BoxError> {
        if let SupervisionEvent::ActorFailed(..) | SupervisionEvent::ActorTerminated(..) = event {
            match self.backoff {
                Some(pause) => sleep(pause).await,
                None => me.stop(None),
            }
        }
        Ok(())
    }

    async fn post_stop(&self, me: ActorRef<Order>, flush: &mut Duration) -> Result<(), BoxError> {
        self.journal.send_modify(|journal| journal.post_stops += 1);
        if self.awaits_children {
            me.stop_children_and_wait(None, None).await;
        }
        self.write(*flush).await;
        Ok(())
    }
}

/// It is boxed, because it is recursive.
fn spawn_below(
    actor: Plain,
    parent: ActorRef<Order>,
    levels: u8,
) -> leasehold_core::BoxFuture<'static, Result<ActorRef<Order>, BoxError>> {
    Box::pin(async move { Ok(parent.spawn_linked(None, actor, levels).await?.0) })
}

impl Worker for Plain {
    fn notice(notice: Notice) -> Order {
        if let Notice::Quiesce { .. } = notice { Order::Stop } else { Order::Nothing }
    }
}
