//! A cluster of three Consul servers, for tests of failovers.

use super::{Consul, ConsulServer, GossipPorts};
use crate::server::{StartError, free_port};
use futures_util::future::try_join_all;

/// A running cluster of three servers. Dropping it kills them.
#[derive(Debug)]
pub struct ConsulCluster {
    /// The servers. Each is an agent, too.
    pub servers: Vec<ConsulServer>,
}

impl ConsulCluster {
    /// Starts a cluster, and waits until it has elected a leader.
    ///
    /// # Errors
    /// [`StartError`] if a server did not start.
    pub async fn start() -> Result<Self, StartError> {
        let ports = [free_port()?, free_port()?, free_port()?];
        let server =
            |port| Consul { gossip_ports: Some(GossipPorts { local: port, all: ports }), ..Consul::new() };
        // The servers start concurrently, because none becomes ready until all three have joined.
        let servers = try_join_all(ports.map(|port| server(port).start())).await?;
        Ok(Self { servers })
    }

    /// Returns the index of the leader, according to the server at `index`. `None` if that server knows no
    /// leader, or does not answer.
    #[must_use]
    pub fn leader(&self, index: usize) -> Option<usize> {
        let stdout = self.servers[index].run_cli(&["operator", "raft", "list-peers"]).stdout;
        let peers = String::from_utf8_lossy(&stdout);
        let leader_row = peers.lines().find(|line| line.contains(" leader "))?.to_owned();
        self.servers.iter().position(|server| leader_row.contains(&server.name()))
    }
}
