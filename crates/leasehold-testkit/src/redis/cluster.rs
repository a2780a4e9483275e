//! A Redis Cluster of three primaries, for tests of redirections and slot migrations.

use super::{Certificates, Redis, RedisServer, free_port};
use crate::{server::StartError, steps::eventually};
use std::ops::RangeInclusive;
use tempfile::TempDir;

/// How many slots a Cluster has.
const SLOTS: u16 = 16_384;
/// How many primaries a Cluster starts with.
const INITIAL_NODES: usize = 3;

// The arguments of the commands that move the keys of a slot.
const KEYS_PER_BATCH: &str = "100";
const DATABASE: &str = "0";
const MIGRATE_TIMEOUT_MS: &str = "30000";

/// A Cluster that starts with three primaries and no replicas. Dropping it kills all nodes.
#[derive(Debug)]
pub struct Cluster {
    /// The primaries.
    pub nodes: Vec<RedisServer>,
    tls: Option<Tls>,
}

/// The certificates and the TLS ports of the nodes, which also use TLS among themselves.
#[derive(Debug)]
struct Tls {
    dir: TempDir,
    ports: Vec<u16>,
}

impl Cluster {
    /// Starts a Cluster, and waits until all slots are served.
    ///
    /// # Errors
    /// [`StartError`] if a node did not start.
    ///
    /// # Panics
    /// If the nodes do not find each other within [`PATIENCE`](crate::steps::PATIENCE).
    pub async fn start() -> Result<Self, StartError> {
        Self::start_as(Redis::new()).await
    }

    /// Like [`Self::start`], but each node has the settings of `node`.
    ///
    /// # Errors
    /// [`StartError`] if a node did not start.
    ///
    /// # Panics
    /// As [`Self::start`].
    pub async fn start_as(node: Redis) -> Result<Self, StartError> {
        Self::start_with(node, None).await
    }

    /// Starts a Cluster with TLS among its nodes and for clients with a certificate. The plain ports remain,
    /// for [`RedisServer::cli`].
    ///
    /// # Errors
    /// [`StartError`] if a node did not start.
    ///
    /// # Panics
    /// As [`Self::start`].
    pub async fn start_with_tls() -> Result<Self, StartError> {
        let dir = tempfile::tempdir()?;
        Certificates::in_dir(dir.path()).generate();
        Self::start_with(Redis::new(), Some(Tls { dir, ports: Vec::new() })).await
    }

    async fn start_with(settings: Redis, mut tls: Option<Tls>) -> Result<Self, StartError> {
        let mut nodes = Vec::new();
        for _ in 0..INITIAL_NODES {
            let mut node = settings.clone().cluster_node();
            if let Some(tls) = &mut tls {
                let port = free_port()?;
                tls.ports.push(port);
                node = node
                    .extra_tls_port(port, &Certificates::in_dir(tls.dir.path()))
                    .config("tls-cluster", "yes");
            }
            nodes.push(node.start().await?);
        }

        // Give each node a distinct epoch and its share of the slots before it meets the others.
        for (index, node) in nodes.iter().enumerate() {
            let epoch = (index + 1).to_string();
            node.cli(&["CLUSTER", "SET-CONFIG-EPOCH", &epoch]);
            let slots = Self::slot_range(index);
            node.cli(&["CLUSTER", "ADDSLOTSRANGE", &slots.start().to_string(), &slots.end().to_string()]);
            meet(node, &nodes[..index]);
        }

        let cluster = Self { nodes, tls };
        cluster.wait_until_ready().await;
        Ok(cluster)
    }

    /// Adds a primary without slots, and waits until all nodes have discovered it.
    ///
    /// # Errors
    /// [`StartError`] if a node did not start.
    ///
    /// # Panics
    /// If the nodes do not find each other within [`PATIENCE`](crate::steps::PATIENCE). The new node has no
    /// TLS, so this always happens in a Cluster with TLS.
    pub async fn add_node(&mut self) -> Result<(), StartError> {
        let node = Redis::new().cluster_node().start().await?;
        meet(&node, &self.nodes);
        self.nodes.push(node);
        self.wait_until_ready().await;
        Ok(())
    }

    /// Returns the slots that node `index` initially owns. The last node also gets the remainder.
    fn slot_range(index: usize) -> RangeInclusive<u16> {
        let slots_per_node = SLOTS / INITIAL_NODES as u16;
        let first = slots_per_node * u16::try_from(index).unwrap_or(0);
        let last = if index == INITIAL_NODES - 1 { SLOTS - 1 } else { first + slots_per_node - 1 };
        first..=last
    }

    /// Returns the URL of a store on this Cluster.
    #[must_use]
    pub fn url(&self) -> String {
        if let Some(tls) = &self.tls {
            let hosts: Vec<String> = tls.ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
            let query = Certificates::in_dir(tls.dir.path()).query();
            return format!("rediss+cluster://{}?{query}", hosts.join(","));
        }
        let hosts: Vec<String> = self.nodes.iter().map(|node| node.addr().to_string()).collect();
        format!("redis+cluster://{}", hosts.join(","))
    }

    /// Returns the certificates, if the Cluster uses TLS.
    #[must_use]
    pub fn certificates(&self) -> Option<Certificates> {
        self.tls.as_ref().map(|tls| Certificates::in_dir(tls.dir.path()))
    }

    /// Asks the first node for the slot of a key.
    ///
    /// # Panics
    /// If that node does not reply.
    #[must_use]
    pub fn slot(&self, key: &str) -> u16 {
        let slot = self.nodes[0].cli(&["CLUSTER", "KEYSLOT", key]).number();
        slot.and_then(|slot| u16::try_from(slot).ok()).unwrap_or_default()
    }

    /// Returns the index of the node that initially owns a slot.
    #[must_use]
    pub fn owner(&self, slot: u16) -> usize {
        (0..INITIAL_NODES).find(|&index| Self::slot_range(index).contains(&slot)).unwrap_or(0)
    }

    /// Moves a slot with its keys while the Cluster stays online. `from` and `to` are indices into
    /// [`Self::nodes`].
    ///
    /// # Panics
    /// If an index is out of range, or a command fails on either of the two nodes.
    pub fn move_slot(&self, slot: u16, from: usize, to: usize) {
        let id = |index: usize| self.nodes[index].cli(&["CLUSTER", "MYID"]).text();
        let source_id = id(from);
        let target_id = id(to);
        let slot_arg = slot.to_string();
        self.nodes[to].cli(&["CLUSTER", "SETSLOT", &slot_arg, "IMPORTING", &source_id]);
        self.nodes[from].cli(&["CLUSTER", "SETSLOT", &slot_arg, "MIGRATING", &target_id]);

        migrate_keys(&slot_arg, &self.nodes[from], &self.nodes[to]);

        for index in [to, from] {
            self.nodes[index].cli(&["CLUSTER", "SETSLOT", &slot_arg, "NODE", &target_id]);
        }
        // Tell the other nodes now, without waiting for gossip. Errors are ignored, because a node may be
        // down or a replica.
        for node in &self.nodes {
            node.try_cli(&["CLUSTER", "SETSLOT", &slot_arg, "NODE", &target_id]).ok();
        }
    }

    /// Waits until every node sees all slots served, and has finished its handshakes with all other nodes.
    async fn wait_until_ready(&self) {
        let known_nodes_line = format!("cluster_known_nodes:{}", self.nodes.len());
        let is_ready = |node: &RedisServer| {
            let info = node.cli(&["CLUSTER", "INFO"]).text();
            let expected_lines = ["cluster_state:ok", "cluster_slots_ok:16384", &known_nodes_line];
            expected_lines.iter().all(|line| info.contains(line))
                && !node.cli(&["CLUSTER", "NODES"]).text().contains("handshake")
        };
        eventually("the nodes of the Cluster find each other", async || self.nodes.iter().all(is_ready))
            .await;
    }
}

/// Moves all keys of a slot that is being migrated.
fn migrate_keys(slot: &str, source: &RedisServer, target: &RedisServer) {
    let host = target.addr().ip().to_string();
    let port = target.addr().port().to_string();
    loop {
        let keys = source.cli(&["CLUSTER", "GETKEYSINSLOT", slot, KEYS_PER_BATCH]).text();
        if keys.is_empty() {
            break;
        }
        for key in keys.lines() {
            source.cli(&["MIGRATE", &host, &port, key, DATABASE, MIGRATE_TIMEOUT_MS, "REPLACE"]);
        }
    }
}

/// Introduces a node to each of the others, because discovery by gossip would take seconds.
fn meet(node: &RedisServer, others: &[RedisServer]) {
    for other in others {
        let addr = other.addr();
        let bus_port = other.bus().unwrap_or_default().to_string();
        node.cli(&["CLUSTER", "MEET", &addr.ip().to_string(), &addr.port().to_string(), &bus_port]);
    }
}
