//! Fleets on real servers that are large enough to sleep. Each node has its own connections.
//!
//! The nodes line up behind a lease that the test holds, so the server can be asked who listens to what. Then
//! they all take their turns.

use crate::actors::stage::Lines;
use leasehold::{
    Fence, Node,
    store::{Claim, Release, ReleaseOptions},
};
use leasehold_testkit::{
    conformance::{lease, won},
    postgres::{PgBouncer, PoolMode, Postgres, PostgresServer},
    redis::{Cluster, Redis, RedisServer},
    steps::{TTL, count_down, eventually, ok, request},
};
use std::{sync::Arc, time::Duration};
use tokio::{sync::Mutex, task::JoinHandle};

const NAME: &str = "job";
const NODES: usize = 20;
/// The nodes that arrive while the roster is short stay awake.
const MAX_AWAKE: usize = 8;
const MIN_AWAKE: usize = 4;

/// What each node does.
#[derive(Clone, Copy)]
struct Turns {
    holds: usize,
    ttl: Duration,
}

const SEVERAL_TURNS: Turns = Turns { holds: 3, ttl: TTL };
/// For nodes that poll, each of whose turns takes up to a second.
const ONE_TURN: Turns = Turns { holds: 1, ttl: TTL };

struct Fleet {
    url: String,
    turns: Turns,
    /// What keeps the nodes waiting.
    claim: Claim,
    callers: Vec<JoinHandle<()>>,
    /// The tokens in the order of their terms. Nobody waits for this mutex.
    tokens: Arc<Mutex<Vec<Fence>>>,
}

impl Fleet {
    /// Lines the nodes up one by one. They use the addresses in turn.
    async fn line_up(urls: &[&str], turns: Turns) -> Self {
        let store = leasehold::connect(&patient(urls[0])).await.unwrap();
        let claim = won(store.acquire(&request(NAME, "test")).await).claim;
        let tokens = Arc::new(Mutex::new(vec![claim.fence]));
        let mut callers = Vec::new();
        for url in urls.iter().cycle().take(NODES) {
            let node = Node::connect(&patient(url)).await.unwrap();
            callers.push(tokio::spawn(take_turns(node, turns, tokens.clone())));
            let is_listed = async || store.candidates(&lease(NAME)).await.unwrap().len() == callers.len();
            eventually("the node is in the roster", is_listed).await;
        }
        Self { url: patient(urls[0]), turns, claim, callers, tokens }
    }

    async fn serve_all(self) {
        self.release().await;
        self.wait_for_all().await;
    }

    async fn release(&self) {
        let store = leasehold::connect(&self.url).await.unwrap();
        assert_eq!(store.release(&self.claim, &ReleaseOptions::default()).await, Release::Released);
    }

    async fn wait_for_all(self) {
        let unfinished = async || self.callers.iter().filter(|caller| !caller.is_finished()).count();
        count_down("every node is served", unfinished).await;
        for caller in self.callers {
            caller.await.unwrap();
        }
        let tokens = self.tokens.lock().await;
        assert_eq!(tokens.len(), 1 + NODES * self.turns.holds);
        assert!(tokens.is_sorted_by(|a, b| a < b), "I2: {tokens:?}");
        let store = leasehold::connect(&self.url).await.unwrap();
        let is_empty = async || store.candidates(&lease(NAME)).await.unwrap().is_empty();
        eventually("all entries are withdrawn", is_empty).await;
    }
}

async fn take_turns(node: Node, turns: Turns, tokens: Arc<Mutex<Vec<Fence>>>) {
    for _ in 0..turns.holds {
        let hold = node.lease(NAME).ttl(turns.ttl).hold_scoped(async |term| {
            let mut tokens = tokens.try_lock().expect("I1: one holder at a time");
            tokens.push(term.fence());
            tokio::task::yield_now().await;
            ok(())
        });
        assert_eq!(hold.await.unwrap().lost, None);
    }
    assert_eq!(node.shutdown(TTL).await, leasehold::Stopped::Clean);
}

/// Adds time limits that no stall reaches.
fn patient(url: &str) -> String {
    let separator = if url.contains('?') { '&' } else { '?' };
    let rest = if url.starts_with("postgres") { "connect_timeout=30&migrate=yes" } else { "timeout=30s" };
    format!("{url}{separator}response_timeout=30s&{rest}")
}

/// How many nodes are subscribed, as the server sees it.
#[derive(Default)]
struct Listeners {
    to_lease: usize,
    to_wake_ups: usize,
}

impl Listeners {
    fn on_redis(servers: &[RedisServer]) -> Self {
        let mut listeners = Self::default();
        for server in servers {
            let channel = format!("leasehold:{{{NAME}}}:lease");
            let count = server.cli(&["PUBSUB", "NUMSUB", &channel]).field(&channel);
            listeners.to_lease += count.unwrap().parse::<usize>().unwrap();
            listeners.to_wake_ups += server.cli(&["PUBSUB", "CHANNELS", "*{wake~*"]).text().lines().count();
        }
        listeners
    }

    /// Each listener holds a shared advisory lock whose second key is the number of its channel.
    async fn on_postgres(server: &PostgresServer) -> Self {
        let mut session = server.session();
        let mut count = async |channels: &str| {
            let query = format!(
                "SELECT count(DISTINCT pid) FROM pg_locks WHERE locktype = 'advisory' AND mode = 'ShareLock' \
                 AND objsubid = 2 AND objid::bigint BETWEEN {channels}"
            );
            session.sql(&query).await.parse().unwrap()
        };
        let listeners = Self { to_lease: count("0 AND 31").await, to_wake_ups: count("1000 AND 1999").await };
        session.close().await;
        listeners
    }

    /// Returns whether only the first of so many nodes watch the lease, and the others can be woken.
    fn is_rest_asleep(&self, nodes: usize) -> bool {
        (MIN_AWAKE..=MAX_AWAKE).contains(&self.to_lease) && self.to_wake_ups >= nodes - self.to_lease
    }
}

async fn asleep_on_redis(url: &str, servers: &[RedisServer]) -> Fleet {
    let fleet = Fleet::line_up(&[url], SEVERAL_TURNS).await;
    eventually("most nodes sleep", async || Listeners::on_redis(servers).is_rest_asleep(NODES)).await;
    fleet
}

async fn asleep_on_postgres(url: &str, server: &PostgresServer) -> Fleet {
    let fleet = Fleet::line_up(&[url], SEVERAL_TURNS).await;
    eventually("most nodes sleep", async || Listeners::on_postgres(server).await.is_rest_asleep(NODES)).await;
    fleet
}

async fn postgres() -> PostgresServer {
    Postgres::new().config("max_connections", "200").start().await.unwrap()
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn on_redis_most_nodes_sleep_and_all_are_served() {
    let servers = [Redis::new().start().await.unwrap()];
    asleep_on_redis(&servers[0].url(), &servers).await.serve_all().await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn on_a_redis_cluster_most_nodes_sleep_and_all_are_served() {
    let cluster = Cluster::start().await.unwrap();
    asleep_on_redis(&cluster.url(), &cluster.nodes).await.serve_all().await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn on_redis_sleepers_subscribe_again_after_a_disconnection_and_a_restart() {
    let mut servers = [Redis::new().appendonly("always").start().await.unwrap()];
    let fleet = asleep_on_redis(&servers[0].url(), &servers).await;
    let are_back = |servers: &[RedisServer]| Listeners::on_redis(servers).to_wake_ups >= NODES - MAX_AWAKE;
    servers[0].cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    eventually("the sleepers subscribe again", async || are_back(&servers)).await;
    servers[0].restart().await.unwrap();
    eventually("the sleepers reach the new server", async || are_back(&servers)).await;
    fleet.serve_all().await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn nodes_that_may_not_publish_stay_awake_and_say_why() {
    let (lines, _guard) = Lines::capture();
    let servers = [Redis::new().start().await.unwrap()];
    servers[0].cli(&["ACL", "SETUSER", "mute", "on", ">pw", "~*", "&*", "+@all", "-publish"]);
    // Without events, a waiter notices a release only when the ttl is over.
    let turns = Turns { holds: 1, ttl: Duration::from_secs(5) };
    let fleet = Fleet::line_up(&[&format!("redis://mute:pw@{}", servers[0].addr())], turns).await;
    eventually("all nodes watch the lease", async || Listeners::on_redis(&servers).to_lease == NODES).await;
    let warnings = || lines.with("Redis refuses PUBLISH").len();
    eventually("each node warns", async || warnings() >= NODES).await;
    fleet.release().await;
    // The test's own claim has a long ttl, so this makes them read the lease.
    servers[0].cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    fleet.wait_for_all().await;
    assert_eq!(warnings(), NODES);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn on_postgres_most_nodes_sleep_and_all_are_served() {
    let server = postgres().await;
    asleep_on_postgres(&server.url(), &server).await.serve_all().await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn on_postgres_sleepers_listen_again_after_a_restart() {
    let mut server = postgres().await;
    let fleet = asleep_on_postgres(&server.url(), &server).await;
    server.stop().await;
    server.restart().await.unwrap();
    let are_back = async || Listeners::on_postgres(&server).await.to_wake_ups >= NODES - MAX_AWAKE;
    eventually("the sleepers listen again", are_back).await;
    fleet.serve_all().await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn behind_a_pooler_of_sessions_most_nodes_sleep() {
    let server = postgres().await;
    let pooler =
        PgBouncer::new(PoolMode::Session).config("default_pool_size", "150").config("max_client_conn", "150");
    let pooler = pooler.in_front_of(&server).await.unwrap();
    asleep_on_postgres(&pooler.url(), &server).await.serve_all().await;
}

const LABELLED_ENTRIES: &str =
    r#"SELECT count(*) FROM leasehold.entry WHERE collection = 'candidate' AND value LIKE '{"wake"%'"#;

#[tokio::test]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn behind_a_pooler_of_transactions_no_node_sleeps() {
    let server = postgres().await;
    let pooler = PgBouncer::new(PoolMode::Transaction).in_front_of(&server).await.unwrap();
    let fleet = Fleet::line_up(&[&pooler.url()], ONE_TURN).await;
    assert_eq!(server.sql(LABELLED_ENTRIES), "0");
    fleet.serve_all().await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn nodes_sleep_beside_others_that_are_behind_a_pooler_of_transactions() {
    let server = postgres().await;
    let pooler = PgBouncer::new(PoolMode::Transaction).in_front_of(&server).await.unwrap();
    let fleet = Fleet::line_up(&[&server.url(), &pooler.url()], ONE_TURN).await;
    assert_eq!(server.sql(LABELLED_ENTRIES), (NODES / 2).to_string());
    let is_rest_asleep = async || Listeners::on_postgres(&server).await.is_rest_asleep(NODES / 2);
    eventually("the last direct nodes sleep", is_rest_asleep).await;
    fleet.serve_all().await;
}
