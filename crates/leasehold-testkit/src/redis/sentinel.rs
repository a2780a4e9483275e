//! A Redis primary with replicas and sentinels, for tests of failovers.

use super::{Certificates, Redis, RedisServer, free_port};
use crate::{server::StartError, steps::eventually};
use std::net::SocketAddr;
use tempfile::TempDir;

/// How many servers a deployment usually has, and how many sentinels.
const HOSTS: usize = 3;
/// How many sentinels must agree that the primary is down.
const QUORUM: u8 = 2;

/// The timeouts with which the sentinels are configured.
#[derive(Clone, Copy)]
struct Timeouts {
    /// How long a server may be silent before a sentinel considers it down.
    down_after_ms: u32,
    /// How long a failover may take before a sentinel gives it up.
    failover_ms: u32,
}

/// Short enough that a test can wait for an automatic failover.
const QUICK_TIMEOUTS: Timeouts = Timeouts { down_after_ms: 500, failover_ms: 2_000 };
/// Ten minutes, so that a failover happens only when the test asks for one.
const MANUAL_TIMEOUTS: Timeouts = Timeouts { down_after_ms: 600_000, failover_ms: 600_000 };

/// A Redis Sentinel deployment: a primary, its replicas, and as many sentinels as servers. Dropping it kills
/// all of them.
#[derive(Debug)]
pub struct Sentinels {
    /// The servers; the first one began as the primary.
    pub servers: Vec<RedisServer>,
    /// The sentinels.
    pub sentinels: Vec<RedisServer>,
    tls: Option<Tls>,
}

/// The certificates and the TLS ports of the servers and sentinels, which also use TLS among themselves.
#[derive(Debug)]
struct Tls {
    dir: TempDir,
    /// The ports of the servers, and then those of the sentinels.
    ports: Vec<u16>,
}

impl Tls {
    fn generate() -> std::io::Result<Self> {
        let dir = tempfile::tempdir()?;
        Certificates::in_dir(dir.path()).generate();
        Ok(Self { dir, ports: Vec::new() })
    }

    /// Gives a server or a sentinel a TLS port, and records that port.
    fn add(&mut self, builder: Redis) -> std::io::Result<Redis> {
        let port = free_port()?;
        self.ports.push(port);
        Ok(builder
            .extra_tls_port(port, &Certificates::in_dir(self.dir.path()))
            .config("tls-replication", "yes"))
    }
}

impl Sentinels {
    /// The name by which the primary is known.
    pub const MASTER: &'static str = "main";

    /// Starts a primary with two replicas, and three sentinels that declare it down after half a second.
    ///
    /// # Errors
    /// [`StartError`] if a server or a sentinel did not start.
    ///
    /// # Panics
    /// If they do not find each other within [`PATIENCE`](crate::steps::PATIENCE).
    pub async fn start() -> Result<Self, StartError> {
        Self::start_with(HOSTS, None, QUICK_TIMEOUTS).await
    }

    /// Like [`Self::start`], but with TLS among the servers and for clients with a certificate. The plain
    /// ports remain, for [`RedisServer::cli`].
    ///
    /// # Errors
    /// [`StartError`] if a server or a sentinel did not start.
    ///
    /// # Panics
    /// As [`Self::start`].
    pub async fn start_with_tls() -> Result<Self, StartError> {
        Self::start_with(HOSTS, Some(Tls::generate()?), QUICK_TIMEOUTS).await
    }

    /// Like [`Self::start`], but with timeouts so long that only [`Self::fail_over`] changes the primary,
    /// even on a busy machine. `tls` enables TLS, as in [`Self::start_with_tls`].
    ///
    /// # Errors
    /// [`StartError`] if a server or a sentinel did not start.
    ///
    /// # Panics
    /// As [`Self::start`].
    pub async fn start_manual(tls: bool) -> Result<Self, StartError> {
        let tls_setup = if tls { Some(Tls::generate()?) } else { None };
        Self::start_with(HOSTS, tls_setup, MANUAL_TIMEOUTS).await
    }

    /// Like [`Self::start_manual`] without TLS, but with one replica and two sentinels, as on two hosts.
    ///
    /// # Errors
    /// [`StartError`] if a server or a sentinel did not start.
    ///
    /// # Panics
    /// As [`Self::start`].
    pub async fn start_pair() -> Result<Self, StartError> {
        Self::start_with(2, None, MANUAL_TIMEOUTS).await
    }

    async fn start_with(hosts: usize, mut tls: Option<Tls>, timeouts: Timeouts) -> Result<Self, StartError> {
        let mut with_tls = |builder: Redis| match &mut tls {
            Some(tls) => tls.add(builder),
            None => Ok(builder),
        };

        let mut servers = vec![with_tls(Redis::new())?.start().await?];
        let mut primary = servers[0].addr();
        for _ in 1..hosts {
            let replica = with_tls(Redis::new())?;
            servers.push(replica.start().await?);
        }

        let mut sentinel_builders = Vec::new();
        for _ in 0..hosts {
            sentinel_builders.push(with_tls(Redis::new())?);
        }

        // With TLS, the replicas and the sentinels must reach the primary at its TLS port.
        if let Some(port) = tls.as_ref().and_then(|tls| tls.ports.first()) {
            primary.set_port(*port);
        }
        // Start replication before the sentinels, which discover replicas at startup and then only every
        // ten seconds.
        Self::start_replication(&servers, primary).await;

        let mut sentinels = Vec::new();
        for builder in sentinel_builders {
            sentinels.push(Self::start_sentinel(builder, primary, timeouts).await?);
        }

        let deployment = Self { servers, sentinels, tls };
        eventually("sentinels and replicas know each other", async || {
            deployment.sentinels.iter().all(|sentinel| Self::knows_all_peers(sentinel, hosts - 1))
        })
        .await;
        Ok(deployment)
    }

    /// Makes the other servers replicas of the first, which listens at `primary`. Waits until they follow it.
    async fn start_replication(servers: &[RedisServer], primary: SocketAddr) {
        for replica in &servers[1..] {
            replica.cli(&["REPLICAOF", &primary.ip().to_string(), &primary.port().to_string()]);
            // Write the setting to the configuration file, so that it survives a restart.
            replica.cli(&["CONFIG", "REWRITE"]);
        }
        let replicas = (servers.len() - 1).to_string();
        eventually("the replicas follow", async || {
            // `WAIT` blocks for at most 1 ms here, and returns how many replicas are up to date.
            let acknowledgements = servers[0].cli(&["WAIT", &replicas, "1"]).number();
            acknowledgements.is_some_and(|count| count.to_string() == replicas)
        })
        .await;
    }

    async fn start_sentinel(
        builder: Redis,
        primary: SocketAddr,
        timeouts: Timeouts,
    ) -> Result<RedisServer, StartError> {
        let name = Self::MASTER;
        let mut builder = builder
            .config("sentinel", &format!("monitor {name} {} {} {QUORUM}", primary.ip(), primary.port()))
            .config("sentinel", &format!("down-after-milliseconds {name} {}", timeouts.down_after_ms))
            .config("sentinel", &format!("failover-timeout {name} {}", timeouts.failover_ms));
        builder.is_sentinel = true;
        let sentinel = builder.start().await?;
        // By default, a stall of 2 s puts a sentinel into TILT mode, where it does nothing for 30 s. Raise
        // that threshold to ten minutes. An error reply is ignored, because Redis 6.2 lacks the setting.
        sentinel.try_cli(&["SENTINEL", "DEBUG", "tilt-trigger", "600000"])?;
        Ok(sentinel)
    }

    /// Returns whether a sentinel has discovered `count` replicas, and as many other sentinels.
    fn knows_all_peers(sentinel: &RedisServer, count: usize) -> bool {
        let read_field = |field| sentinel.cli(&["SENTINEL", "MASTER", Self::MASTER]).field(field);
        read_field("num-slaves") == Some(count.to_string())
            && read_field("num-other-sentinels") == Some(count.to_string())
    }

    /// Returns the URL of a store that uses these sentinels.
    #[must_use]
    pub fn url(&self) -> String {
        if let Some(tls) = &self.tls {
            let hosts: Vec<String> =
                tls.ports[self.servers.len()..].iter().map(|port| format!("127.0.0.1:{port}")).collect();
            let query = Certificates::in_dir(tls.dir.path()).query();
            return format!("rediss+sentinel://{}/{}?{query}", hosts.join(","), Self::MASTER);
        }
        let hosts: Vec<String> = self.sentinels.iter().map(|sentinel| sentinel.addr().to_string()).collect();
        format!("redis+sentinel://{}/{}", hosts.join(","), Self::MASTER)
    }

    /// Returns the index of the server that the first sentinel reports as the primary, or `None` if that is
    /// not one of [`Self::servers`].
    #[must_use]
    pub fn primary(&self) -> Option<usize> {
        let host_and_port =
            self.sentinels[0].cli(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", Self::MASTER]).text();
        let primary_addr = host_and_port.replace('\n', ":");
        (0..self.servers.len()).find(|&index| self.announced_addr(index).to_string() == primary_addr)
    }

    /// Returns the address by which the sentinels and the other servers know a server.
    fn announced_addr(&self, index: usize) -> SocketAddr {
        let mut addr = self.servers[index].addr();
        if let Some(tls) = &self.tls {
            addr.set_port(tls.ports[index]);
        }
        addr
    }

    /// Makes the sentinels promote another server, and waits until it is the primary.
    ///
    /// # Panics
    /// If no server is promoted within [`PATIENCE`](crate::steps::PATIENCE).
    pub async fn fail_over(&self) {
        let before = self.primary();
        let sentinel = &self.sentinels[0];
        let read_state = || sentinel.cli(&["SENTINEL", "MASTER", Self::MASTER]);
        let epoch = read_state().field("config-epoch");
        eventually("a replica is promoted", async || {
            let state = read_state();
            let is_promoted = state.field("config-epoch") != epoch;
            // The request is repeated, because a sentinel refuses or aborts a failover unless a replica has
            // answered lately.
            if !is_promoted && !state.text().contains("failover_in_progress") {
                sentinel.try_cli(&["SENTINEL", "FAILOVER", Self::MASTER]).ok();
            }
            is_promoted
        })
        .await;
        self.until_another_leads(before).await;
    }

    /// Waits until the first sentinel reports a new primary, and that server confirms its role. `before` is
    /// the result of [`Self::primary`] before the failover.
    ///
    /// # Panics
    /// If that does not happen within [`PATIENCE`](crate::steps::PATIENCE).
    pub async fn until_another_leads(&self, before: Option<usize>) {
        eventually("another primary", async || {
            let Some(index) = self.primary() else { return false };
            if Some(index) == before {
                return false;
            }
            self.servers[index].try_cli(&["ROLE"]).is_ok_and(|role| role.text().starts_with("master"))
        })
        .await;
    }
}
