//! A cluster of three etcd members, for tests of failovers.

use super::{Etcd, EtcdServer, Membership};
use crate::server::{StartError, free_port};
use futures_util::future::try_join_all;

/// A running cluster of three members. Dropping it kills them.
#[derive(Debug)]
pub struct EtcdCluster {
    /// The members, in the order in which [`url`](Self::url) lists them.
    pub members: Vec<EtcdServer>,
}

impl EtcdCluster {
    /// Starts a cluster, and waits until every member is ready for requests.
    ///
    /// # Errors
    /// [`StartError`] if a member did not start.
    pub async fn start() -> Result<Self, StartError> {
        let ports = [free_port()?, free_port()?, free_port()?];
        let member_entries: Vec<_> =
            ports.iter().map(|port| format!("m{port}=http://127.0.0.1:{port}")).collect();
        let initial_cluster = member_entries.join(",");
        let member = |port: u16| {
            let membership = Membership {
                name: format!("m{port}"),
                peer_port: port,
                initial_cluster: initial_cluster.clone(),
            };
            Etcd { membership: Some(membership), ..Etcd::new() }
        };
        // The members start concurrently, because none becomes ready without a quorum.
        let members = try_join_all(ports.map(|port| member(port).start())).await?;
        Ok(Self { members })
    }

    /// Returns the address of a store on this cluster.
    #[must_use]
    pub fn url(&self) -> String {
        let members: Vec<_> = self.members.iter().map(|member| member.addr().to_string()).collect();
        format!("etcd://{}", members.join(","))
    }
}
