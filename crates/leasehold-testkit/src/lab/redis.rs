//! Redis in the lab: a single server, servers with sentinels, and a Cluster.

use super::network::Lab;
use crate::{
    redis::{Flavour, Reply, send_command},
    steps::{blocking_eventually, blocking_poll},
};
use std::{fs, process::Command, time::Duration};

const SERVER_PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26_379;
/// The name by which the sentinels know the primary.
const MASTER: &str = "main";
/// How many slots a Cluster has.
const SLOTS: usize = 16_384;
/// How long a server may be silent before the sentinels, or the other nodes of a Cluster, replace it.
const DOWN_AFTER: Duration = Duration::from_secs(3);

/// A single server, which keeps its data over a restart.
#[derive(Debug)]
pub struct Redis {
    host: String,
}

impl Redis {
    /// Adds the host, and starts its server.
    ///
    /// # Panics
    /// If it does not start.
    #[must_use]
    pub fn start(lab: &Lab, host: &str) -> Self {
        start_server(lab, host, "");
        Self { host: host.to_owned() }
    }

    /// Returns the address of a store on this server.
    #[must_use]
    pub fn url(&self) -> String {
        format!("redis://{}", self.host)
    }
}

/// A primary and its replicas, with sentinels that replace a primary after 3 s of silence. The servers keep
/// their data over a restart.
#[derive(Debug)]
pub struct Sentinels<'a> {
    lab: &'a Lab,
    servers: Vec<String>,
    sentinels: Vec<String>,
}

impl<'a> Sentinels<'a> {
    /// Adds the hosts, and starts a server and a sentinel on each. The first server is the primary.
    ///
    /// # Panics
    /// If they do not start, or do not find each other.
    #[must_use]
    pub fn start(lab: &'a Lab, hosts: &[&str]) -> Self {
        Self::start_apart(lab, hosts, hosts)
    }

    /// Like [`Self::start`], but with the sentinels on the hosts `sentinels`, which may be further ones.
    ///
    /// # Panics
    /// If they do not start, or do not find each other.
    #[must_use]
    pub fn start_apart(lab: &'a Lab, servers: &[&str], sentinels: &[&str]) -> Self {
        let (primary, replicas) = servers.split_first().expect("a host for the primary");
        start_server(lab, primary, "");
        let primary_ip = lab.ip(primary);
        for replica in replicas {
            start_server(lab, replica, &format!("replicaof {primary_ip} {SERVER_PORT}"));
        }
        // Sentinels discover replicas at their start, and then only every ten seconds.
        blocking_eventually("the replicas follow", || online_replicas(lab, primary) == replicas.len());

        let settings = format!(
            "sentinel monitor {MASTER} {primary_ip} {SERVER_PORT} {}\n\
             sentinel down-after-milliseconds {MASTER} {}\n\
             sentinel failover-timeout {MASTER} 5000",
            sentinels.len() / 2 + 1,
            DOWN_AFTER.as_millis(),
        );
        for host in sentinels {
            if !servers.contains(host) {
                lab.add_host(host);
            }
            serve(lab, host, SENTINEL_PORT, &settings);
        }
        let names = |hosts: &[&str]| hosts.iter().map(ToString::to_string).collect();
        let deployment = Self { lab, servers: names(servers), sentinels: names(sentinels) };
        deployment.wait_until_healthy();
        deployment
    }

    /// Returns the address of a store that lists all sentinels. It has no parameters.
    #[must_use]
    pub fn url(&self) -> String {
        format!("redis+sentinel://{}/{MASTER}", self.sentinels.join(","))
    }

    /// Sends a command to the server on a host. Returns `None` if it cannot be reached.
    pub fn cli(&self, host: &str, args: &[&str]) -> Option<Reply> {
        send(self.lab, host, SERVER_PORT, args)
    }

    /// Sets how many sentinels must agree that the primary is down. At first, that is more than half.
    ///
    /// # Panics
    /// If a sentinel does not accept it.
    pub fn set_quorum(&self, quorum: usize) {
        for host in &self.sentinels {
            let command = ["SENTINEL", "SET", MASTER, "quorum", &quorum.to_string()];
            assert_eq!(send(self.lab, host, SENTINEL_PORT, &command).expect("a sentinel").text(), "OK");
        }
    }

    /// Returns whether the sentinel on a host seeks votes for a failover, or leads one.
    #[must_use]
    pub fn is_failing_over(&self, sentinel: &str) -> bool {
        self.state_at(sentinel).is_some_and(|state| state.text().contains("failover_in_progress"))
    }

    /// Returns the host that the sentinel on `sentinel` names as the primary, if that sentinel answers.
    #[must_use]
    pub fn primary_named_by(&self, sentinel: &str) -> Option<&str> {
        let ip = self.state_at(sentinel)?.field("ip")?;
        self.servers.iter().map(String::as_str).find(|server| self.lab.ip(server).to_string() == ip)
    }

    /// Waits until all sentinels know each other and name one primary, which all other servers follow.
    /// Returns its host.
    ///
    /// # Panics
    /// If that takes longer than [`PATIENCE`](crate::steps::PATIENCE).
    pub fn wait_until_healthy(&self) -> &str {
        blocking_poll("the sentinels agree on a primary with all replicas", || {
            let primary = self.primary_named_by(&self.sentinels[0])?;
            let is_agreed = self.sentinels.iter().all(|sentinel| self.is_settled(sentinel, primary));
            let is_followed = online_replicas(self.lab, primary) == self.servers.len() - 1;
            (is_agreed && is_followed).then_some(primary)
        })
    }

    /// Returns whether a sentinel knows all its peers, and sees `primary` as a primary without trouble.
    fn is_settled(&self, sentinel: &str, primary: &str) -> bool {
        // By default, a stall of 2 s makes a sentinel do nothing for 30 s. A restart resets this setting.
        send(self.lab, sentinel, SENTINEL_PORT, &["SENTINEL", "DEBUG", "tilt-trigger", "600000"]);
        let Some(state) = self.state_at(sentinel) else { return false };
        let expected = [
            ("ip", self.lab.ip(primary).to_string()),
            ("flags", "master".to_owned()),
            ("num-slaves", (self.servers.len() - 1).to_string()),
            ("num-other-sentinels", (self.sentinels.len() - 1).to_string()),
        ];
        expected.into_iter().all(|(field, value)| state.field(field) == Some(value))
    }

    fn state_at(&self, sentinel: &str) -> Option<Reply> {
        send(self.lab, sentinel, SENTINEL_PORT, &["SENTINEL", "MASTER", MASTER])
    }
}

/// A Cluster whose primaries have one replica each, which takes over after 3 s of silence.
#[derive(Debug)]
pub struct RedisCluster<'a> {
    lab: &'a Lab,
    hosts: Vec<String>,
}

impl<'a> RedisCluster<'a> {
    /// Adds the hosts, and starts a node on each. Each of `shards` is a primary and its replica, and they
    /// share the slots evenly, in their order.
    ///
    /// # Panics
    /// If the nodes do not start, or do not find each other.
    #[must_use]
    pub fn start(lab: &'a Lab, shards: &[[&str; 2]]) -> Self {
        let hosts = shards.as_flattened();
        let cli =
            |host: &str, args: &[&str]| send(lab, host, SERVER_PORT, args).expect("a running node").text();
        let settings = format!("cluster-enabled yes\ncluster-node-timeout {}", DOWN_AFTER.as_millis());
        for (index, host) in hosts.iter().enumerate() {
            start_server(lab, host, &settings);
            cli(host, &["CLUSTER", "SET-CONFIG-EPOCH", &(index + 1).to_string()]);
            for earlier in &hosts[..index] {
                cli(host, &["CLUSTER", "MEET", &lab.ip(earlier).to_string(), &SERVER_PORT.to_string()]);
            }
        }
        for (index, [primary, replica]) in shards.iter().enumerate() {
            let first = SLOTS * index / shards.len();
            let last = SLOTS * (index + 1) / shards.len() - 1;
            cli(primary, &["CLUSTER", "ADDSLOTSRANGE", &first.to_string(), &last.to_string()]);
            let id = cli(primary, &["CLUSTER", "MYID"]);
            blocking_eventually("a replica knows its primary", || {
                cli(replica, &["CLUSTER", "REPLICATE", &id]) == "OK"
            });
        }
        blocking_eventually("all nodes know the whole Cluster", || {
            let knows_all = |host: &&str| {
                cli(host, &["CLUSTER", "INFO"]).contains("cluster_state:ok")
                    && cli(host, &["CLUSTER", "NODES"]).matches("slave").count() == shards.len()
            };
            hosts.iter().all(knows_all)
                && shards.iter().all(|[primary, _]| online_replicas(lab, primary) == 1)
        });
        Self { lab, hosts: hosts.iter().map(ToString::to_string).collect() }
    }

    /// Returns the address of a store that lists all nodes. It has no parameters.
    #[must_use]
    pub fn url(&self) -> String {
        format!("redis+cluster://{}", self.hosts.join(","))
    }

    /// Sends a command to the node on a host. Returns `None` if it cannot be reached.
    pub fn cli(&self, host: &str, args: &[&str]) -> Option<Reply> {
        send(self.lab, host, SERVER_PORT, args)
    }
}

/// Adds a host with a durable server that has these further lines in its configuration.
fn start_server(lab: &Lab, host: &str, settings: &str) {
    lab.add_host(host);
    let common = "appendonly yes\nappendfsync always\nsave \"\"\nrepl-diskless-sync-delay 0";
    serve(lab, host, SERVER_PORT, &format!("{common}\n{settings}"));
}

/// Starts a server, or a sentinel if the port is a sentinel's, and waits until it answers.
fn serve(lab: &Lab, host: &str, port: u16, settings: &str) {
    let program = Flavour::default().program();
    assert!(program.is_file(), "Redis is not installed");
    let dir = Lab::dir(host);
    // The sentinels record a server's role in its file, so that the role survives a restart.
    let file = dir.join(format!("{port}.conf"));
    let text = format!("port {port}\nprotected-mode no\ndir {}\n{settings}\n", dir.display());
    fs::write(&file, text).expect("a file in the host's folder");
    let mut command = Command::new(program);
    command.arg(file);
    if port == SENTINEL_PORT {
        command.arg("--sentinel");
    }
    lab.serve(host, None, &command);
    blocking_eventually("Redis answers", || send(lab, host, port, &["PING"]).is_some());
}

/// Returns how many replicas follow the server on a host.
fn online_replicas(lab: &Lab, host: &str) -> usize {
    let info = send(lab, host, SERVER_PORT, &["INFO", "replication"]);
    info.map_or(0, |info| info.text().matches("state=online").count())
}

fn send(lab: &Lab, host: &str, port: u16, args: &[&str]) -> Option<Reply> {
    send_command((lab.ip(host), port).into(), None, args).ok()
}
