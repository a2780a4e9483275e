//! A program with each kind of leader. All of them warm up, and those that handle messages take locks.

use crate::{MS, SECOND};
use futures_util::FutureExt;
use leasehold::{
    HoldError, Lease, Node, Term, Tree,
    ractor::{Actor, ActorRef},
};
use leasehold_entity::prelude::*;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    future::pending,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::{sync::oneshot, time::sleep};

const SHARDS: u32 = 6;
/// The shards, an election, a tree and a service.
pub(super) const LEADERS: usize = SHARDS as usize + 3;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum WarmUp {
    Takes(Duration),
    Hangs,
    Fails,
}

struct Cache;

impl WarmUp {
    async fn run(self) -> Result<Cache, BoxError> {
        match self {
            Self::Takes(time) => sleep(time).await,
            Self::Hangs => pending().await,
            Self::Fails => return Err("no cache".into()),
        }
        Ok(Cache)
    }
}

/// What all processes have done.
#[derive(Default)]
pub(super) struct Record {
    /// The latest term of each lease.
    pub(super) terms: BTreeMap<String, Term>,
    pub(super) cold: Vec<String>,
    pub(super) refused_locks: Vec<String>,
}

#[derive(Clone, Default)]
pub(super) struct Shop(Arc<Mutex<Record>>);

impl Shop {
    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        self.0.lock().unwrap()
    }

    /// The `main` of a replica.
    pub(super) async fn serve(self, replica: Replica, warm_up: WarmUp) -> Result<(), BoxError> {
        let node = &replica.node;
        let election = |name| node.election(name).warm_up(move || warm_up.run());
        let group = |name, count| node.shards(name, count).warm_up(move |_| warm_up.run());
        let clerk = Clerk { shop: self, node: node.clone() };

        let worker = clerk.clone();
        replica.keep(election("plain").lead(move |term| worker.clone().hold_until_refused(term)).await?);
        let worker = clerk.clone();
        let shards = group("shards", SHARDS).lead(move |_, term| worker.clone().hold_until_refused(term));
        replica.keep(shards.await?);
        let worker = clerk.clone();
        replica.keep(election("tree").lead_tree(move |term| Tree::new(Root(worker.clone()), term)).await?);
        let worker = clerk.clone();
        replica.serve_actor(election("till"), move |term, _| (worker.clone(), term)).await?;
        replica.serve_entities(group("carts", 1), replica.storage.host::<Cart>(clerk)).await?;
        Ok(())
    }

    fn on_term(&self, term: &Term) {
        if term.check().is_err() {
            return;
        }
        let mut record = self.record();
        if let Some(former) = record.terms.insert(term.name().to_string(), term.clone()) {
            assert!(former.check().is_err(), "I4: {term:?} begins beside {former:?}");
        }
        if term.take_warmed::<Cache>().is_none() {
            record.cold.push(format!("{} on {}", term.name(), term.replica()));
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Msg {
    Sell(Reply<()>),
    Restock,
}
protocol!(Msg, name = "shop");

#[derive(Clone)]
pub(super) struct Clerk {
    shop: Shop,
    node: Node,
}

impl Clerk {
    /// Only the refusal of a hold ends it in a shutdown.
    async fn hold_until_refused(self, term: Term) {
        self.shop.on_term(&term);
        loop {
            let batch = async |batch: Term| Ok::<_, BoxError>(batch.quiescing().await);
            let held = self.node.lease(format!("batch/{}", term.name())).hold_scoped(batch).await;
            if matches!(held, Err(HoldError::Stopped { .. })) {
                return;
            }
            sleep(500 * MS).await;
        }
    }

    async fn work_and_lock(&self, lease: impl FnOnce(&Node) -> Lease) {
        sleep(400 * MS).await;
        let held = lease(&self.node).hold_scoped(async |_| Ok::<_, BoxError>(())).await;
        if let Err(error) = held {
            self.shop.record().refused_locks.push(error.to_string());
        }
    }

    async fn on_message(&self, message: Msg, lock: &str) {
        self.work_and_lock(|node| node.lease(lock)).await;
        if let Msg::Sell(reply) = message {
            reply.send(());
        }
    }
}

impl Actor for Clerk {
    type Msg = Msg;
    /// It closes when the loop in the background has ended.
    type State = oneshot::Receiver<()>;
    type Arguments = Term;

    async fn pre_start(&self, _: ActorRef<Msg>, term: Term) -> Result<Self::State, BoxError> {
        let (running, ended) = oneshot::channel();
        term.spawn(self.clone().hold_until_refused(term.clone()).map(|()| drop(running)));
        Ok(ended)
    }

    async fn post_stop(&self, _: ActorRef<Msg>, ended: &mut Self::State) -> Result<(), BoxError> {
        let _ = ended.await;
        Ok(())
    }

    async fn handle(&self, _: ActorRef<Msg>, message: Msg, _: &mut Self::State) -> Result<(), BoxError> {
        self.on_message(message, "stock").await;
        Ok(())
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Cart;

impl Entity for Cart {
    const KIND: &str = "cart";
    type Protocol = Msg;
    type Shared = Clerk;

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        turn.shared().clone().on_message(message, "prices").await;
        Ok(())
    }
}

struct Root(Clerk);

impl Actor for Root {
    type Msg = ();
    type State = ();
    type Arguments = Term;

    async fn pre_start(&self, me: ActorRef<()>, term: Term) -> Result<(), BoxError> {
        self.0.shop.on_term(&term);
        me.spawn_linked(None, Child(self.0.clone()), term).await?;
        Ok(())
    }

    async fn post_stop(&self, me: ActorRef<()>, (): &mut ()) -> Result<(), BoxError> {
        me.stop_children_and_wait(None, None).await;
        Ok(())
    }
}

/// It takes a lock now and then, and for its last flush.
struct Child(Clerk);

impl Child {
    async fn flush(&self, term: &Term) {
        self.0.work_and_lock(|node| node.lease("index").for_term(term)).await;
    }
}

impl Actor for Child {
    type Msg = ();
    type State = Term;
    type Arguments = Term;

    async fn pre_start(&self, me: ActorRef<()>, term: Term) -> Result<Term, BoxError> {
        me.cast(())?;
        Ok(term)
    }

    async fn handle(&self, me: ActorRef<()>, (): (), term: &mut Term) -> Result<(), BoxError> {
        self.flush(term).await;
        me.send_after(2 * SECOND, || ());
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<()>, term: &mut Term) -> Result<(), BoxError> {
        self.flush(term).await;
        Ok(())
    }
}
