//! An ensemble of three ZooKeeper servers, for tests of failovers.

use super::{ZooKeeper, ZooKeeperServer};
use crate::server::{StartError, free_port};
use futures_util::future::try_join_all;

/// A running ensemble of three members. Dropping it kills them.
#[derive(Debug)]
pub struct ZooKeeperEnsemble {
    /// The members, in the order in which [`url`](Self::url) lists them.
    pub members: Vec<ZooKeeperServer>,
}

impl ZooKeeperEnsemble {
    /// Starts an ensemble, and waits until it serves.
    ///
    /// # Errors
    /// [`StartError`] if a member did not start.
    pub async fn start() -> Result<Self, StartError> {
        // The limits are in ticks of 200 ms: a follower has 4 s to join the leader, and 2 s to respond to it.
        let mut builder = ZooKeeper::new().setting("initLimit=20").setting("syncLimit=10");
        for id in 1..=3 {
            // Each member needs one port for replication, and one for leader election.
            let line = format!("server.{id}=127.0.0.1:{}:{}", free_port()?, free_port()?);
            builder = builder.setting(&line);
        }
        // The members start concurrently, because none serves without a majority.
        let members = (1..=3).map(|id| ZooKeeper { id: Some(id), ..builder.clone() }.start());
        Ok(Self { members: try_join_all(members).await? })
    }

    /// Returns the address of a store on this ensemble.
    #[must_use]
    pub fn url(&self) -> String {
        let members: Vec<_> = self.members.iter().map(|member| member.addr().to_string()).collect();
        format!("zookeeper://{}", members.join(","))
    }

    /// Returns the index of the leader in [`Self::members`], if there is one. Blocks while it queries the
    /// members.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        self.members.iter().position(|member| member.ask("srvr").contains("Mode: leader"))
    }
}
