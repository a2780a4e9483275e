//! The servers of one test, and the steps that need them.

use super::{
    callers::{Caller, Journal, Request},
    database::{Database, Engine, Protection},
    history::{self, Violation},
    replica::{Group, Replica},
};
use leasehold::{LeaseName, shards::Layout, store::SharedStore};
use leasehold_testkit::{
    Proxy,
    redis::{Redis, RedisServer},
    steps::{TTL, count_down, eventually},
};
use std::{net::SocketAddr, sync::Arc};

pub(super) struct Fleet {
    /// That of the replicas and callers that are started from now on. With one shard, the first replica owns all keys.
    pub(super) group: Group,
    /// Those that are to answer the last reads.
    pub(super) survivors: Vec<Replica>,
    pub(super) journal: Arc<Journal>,
    pub(super) database: Database,
    /// A second way to the lease store. While it is held, those behind it do not learn that a lease has moved.
    pub(super) partition: Proxy,
    pub(super) leases: RedisServer,
    store: SharedStore,
    started: usize,
}

fn leases_at(addr: SocketAddr) -> String {
    format!("redis://{addr}?timeout=30s&response_timeout=30s")
}

impl Fleet {
    pub(super) async fn new(engine: Engine, without: Option<Protection>) -> Self {
        let leases = Redis::new().start().await.unwrap();
        Self {
            group: Group { name: "lists", shards: 1, replacing: None, ttl: TTL, max_cached: 100 },
            survivors: Vec::new(),
            journal: Arc::default(),
            database: Database::start(engine, without).await,
            partition: Proxy::start(leases.addr()).await.unwrap(),
            store: leasehold::connect(&leases_at(leases.addr())).await.unwrap(),
            leases,
            started: 0,
        }
    }

    pub(super) async fn replica(&mut self) -> Replica {
        self.replica_at(self.leases.addr()).await
    }

    pub(super) async fn replica_at(&mut self, leases: SocketAddr) -> Replica {
        self.started += 1;
        let name = format!("replica-{}", self.started);
        Replica::start(name, &leases_at(leases), &self.database.url(), self.group).await
    }

    pub(super) async fn caller(&self) -> Caller {
        self.caller_at(self.leases.addr()).await
    }

    pub(super) async fn caller_at(&self, leases: SocketAddr) -> Caller {
        Caller::new(&leases_at(leases), self.group, &self.journal).await
    }

    /// Waits until the replica's trap has sprung, and sends it SIGSTOP.
    pub(super) async fn pause_in_trap(&self, replica: &mut Replica) {
        replica.says("trapped").await;
        // Another thread may be deleting receipts. Paused with the lock of the file, it would hold up all replicas.
        let _lock = self.database.exclude_writers();
        leasehold_testkit::needs::linux();
        replica.process.pause();
    }

    /// By the store.
    pub(super) async fn leases_of(&self, replica: &Replica) -> Vec<LeaseName> {
        let layout = Layout::new(self.group.name, self.group.shards).unwrap();
        let leases: Vec<_> = (0..layout.count()).map(|shard| layout.lease(shard)).collect();
        let records = self.store.inspect_all(&leases).await.into_iter().flatten();
        let held = records
            .filter(|record| record.claim().is_some_and(|claim| claim.replica.as_str() == replica.name));
        held.map(|record| record.name).collect()
    }

    /// In place of an expiry. The replica still trusts its leases until it hears of this, which is the harder case.
    pub(super) async fn take_leases_from(&self, replica: &Replica) {
        let operator = "operator".try_into().unwrap();
        eventually("the replica holds no lease", async || {
            let leases = self.leases_of(replica).await;
            for lease in &leases {
                let _ = self.store.force_release(lease, &operator, "a test").await;
            }
            leases.is_empty()
        })
        .await;
    }

    pub(super) async fn violations(&self) -> Vec<Violation> {
        count_down("all messages are handled", async || self.database.messages()).await;
        history::check(&self.journal.calls(), &self.database.rows())
    }

    /// Reads each key once more, so that the caches are judged too. A change could mend a damaged row, so none is made.
    pub(super) async fn verify(self) {
        let keys: Vec<_> = self.database.rows().into_keys().collect();
        assert!(!keys.is_empty(), "nothing was stored");
        self.caller().await.call_all(&keys, Request::Read).await;
        assert_eq!(self.violations().await, []);
        assert_eq!(
            self.database.states().map(|(_, list)| list.balance).sum::<i64>(),
            0,
            "the sum has changed"
        );
    }
}
