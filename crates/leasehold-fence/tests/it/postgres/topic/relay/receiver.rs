//! A receiver that checks the order of its calls, and the relay that calls it.

use super::{
    MISPLACED, QUEUED,
    replica::{Replica, Running, Value},
    rounds::HOUR,
};
use leasehold::{BoxError, relay::Call, topic::Topics};
use leasehold_core::internal::sync::lock;
use leasehold_testkit::{
    postgres::PostgresServer,
    steps::{count_down, eventually},
};
use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, MutexGuard},
};
use tokio::sync::RwLock;

pub(super) const AT_ONCE: usize = 16;

#[derive(Default)]
pub(super) struct Receiver {
    seen: Mutex<Seen>,
    /// Calls that have begun wait while this is locked for writing.
    pub(super) gate: RwLock<()>,
}

#[derive(Default)]
pub(super) struct Seen {
    /// Calls fail, and ask for a pause of an hour.
    pub(super) is_down: bool,
    /// The key and the place of each call, as in `k1/2`.
    pub(super) calls: Vec<String>,
    /// The highest place of each key that has succeeded.
    pub(super) places: HashMap<String, u32>,
    /// The ids that have succeeded.
    pub(super) ids: HashSet<String>,
    /// The calls that have begun before their key's former record has succeeded.
    early: Vec<String>,
}

impl Receiver {
    pub(super) fn new() -> Arc<Self> {
        Arc::default()
    }

    pub(super) fn seen(&self) -> MutexGuard<'_, Seen> {
        lock(&self.seen)
    }

    /// Runs the relay of this name, under a lease of its own.
    pub(super) async fn start(self: &Arc<Self>, replica: &Replica, relay: &str) -> Running {
        let receiver = self.clone();
        let guard = replica.acquire(relay).await;
        with_client!(&replica.db, db => {
            let relay = db.topic::<Value>("orders").relay(relay).await.unwrap().at_once(AT_ONCE).timeout(HOUR);
            let worker = relay.run(guard.term().clone(), move |call| receiver.clone().answer(call));
            Running::new(guard, worker)
        })
    }

    async fn answer(self: Arc<Self>, call: Call<Value>) -> Result<(), BoxError> {
        self.on_begun(call.key(), call.value().0);
        drop(self.gate.read().await);
        let mut seen = self.seen();
        if seen.is_down {
            call.retry_in(HOUR);
            return Err("the receiver is down\0".into());
        }
        seen.ids.insert(call.id().into());
        let place = seen.places.entry(call.key().into()).or_default();
        *place = call.value().0.max(*place);
        Ok(())
    }

    fn on_begun(&self, key: &str, place: u32) {
        let mut seen = self.seen();
        let name = format!("{key}/{place}");
        if place > seen.places.get(key).unwrap_or(&0) + 1 {
            seen.early.push(name.clone());
        }
        seen.calls.push(name);
    }

    pub(super) async fn until_calls(&self, count: usize) {
        eventually("the calls have begun", async || self.seen().calls.len() >= count).await;
    }

    /// Waits until all that has committed has succeeded, and the queues are empty. No call may have begun early.
    pub(super) async fn assert_delivered(&self, server: &PostgresServer) {
        let committed = server.session().sql("SELECT id FROM committed").await;
        let missing = || {
            let seen = self.seen();
            committed.lines().filter(|id| !seen.ids.contains(*id)).count()
        };
        count_down("all records are delivered", async || missing()).await;
        assert_eq!(self.seen().early, [""; 0], "I37");
        server.until(QUEUED, "0").await;
    }

    /// Waits until this many keys are parked, and checks their queues.
    pub(super) async fn until_parked(server: &PostgresServer, keys: u32) {
        server.until("SELECT count(*) FROM leasehold.parked", &keys.to_string()).await;
        assert_eq!(server.session().sql(MISPLACED).await, "0");
    }
}
