//! Three members.

use super::{Etcd, EtcdServer};
use crate::server::{StartError, free_port};
use futures_util::future::try_join_all;

/// A cluster of three. Dropping it kills all of them.
#[derive(Debug)]
pub struct EtcdCluster {
    /// The members, in the order of the address.
    pub members: Vec<EtcdServer>,
}

impl EtcdCluster {
    /// Starts one, and waits until it serves.
    ///
    /// # Errors
    /// [`StartError`] says what could not be started.
    pub async fn start() -> Result<Self, StartError> {
        let ports = [free_port()?, free_port()?, free_port()?];
        let all: Vec<_> = ports.iter().map(|port| format!("m{port}=http://127.0.0.1:{port}")).collect();
        let all = all.join(",");
        let member = |port| Etcd { peers: Some((format!("m{port}"), port, all.clone())), ..Etcd::new() };
        // They start together, because none serves before the others run.
        let members = try_join_all(ports.map(|port| member(port).start())).await?;
        Ok(Self { members })
    }

    /// The address of a store on it.
    #[must_use]
    pub fn url(&self) -> String {
        let members: Vec<_> = self.members.iter().map(|member| member.addr().to_string()).collect();
        format!("etcd://{}", members.join(","))
    }
}
