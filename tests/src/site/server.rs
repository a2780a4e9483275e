//! Controls the server of a test's store, whichever kind it is.

use leasehold_testkit::{
    consul::ConsulServer,
    etcd::EtcdServer,
    kube_apiserver::KubeApiServer,
    postgres::PostgresServer,
    redis::RedisServer,
    s3::S3,
    server::{self, StartError},
    zookeeper::ZooKeeperServer,
};
use std::{net::SocketAddr, time::Duration};

/// The length of the pause that stands in for a restart.
const RESTART_PAUSE: Duration = Duration::from_millis(500);

/// The server of a store. A method panics if this kind of server does not support it.
#[derive(Debug)]
#[expect(missing_docs, reason = "they are called what they are")]
pub enum Server {
    /// The store has no server, or the test manages it itself.
    None,
    Redis(RedisServer),
    Postgres(PostgresServer),
    Etcd(EtcdServer),
    ZooKeeper(ZooKeeperServer),
    Consul(ConsulServer),
    Bucket(S3),
    Kubernetes(Box<KubeApiServer>),
}

impl Server {
    /// Returns whether there is a server.
    #[must_use]
    pub const fn is_some(&self) -> bool {
        !matches!(self, Self::None)
    }

    /// Returns the Redis server, and panics for any other kind.
    #[must_use]
    pub fn redis(&self) -> &RedisServer {
        match self {
            Self::Redis(server) => server,
            other => panic!("a store on a Redis server, not {other:?}"),
        }
    }

    fn process(&self) -> &server::Server {
        match self {
            Self::Redis(server) => server,
            Self::Postgres(server) => server,
            Self::Etcd(server) => server,
            Self::ZooKeeper(server) => server,
            Self::Consul(server) => server,
            Self::Bucket(server) => server,
            Self::Kubernetes(server) => server,
            Self::None => panic!("a store on a server"),
        }
    }

    /// Returns the address at which the server listens.
    ///
    /// # Panics
    /// If the store has no server.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.process().addr()
    }

    /// Kills the server, and starts it again.
    pub(crate) async fn restart(&mut self) -> Result<(), StartError> {
        match self {
            Self::Redis(server) => server.restart().await,
            Self::Postgres(server) => server.restart().await,
            Self::Etcd(server) => server.restart().await,
            Self::ZooKeeper(server) => server.restart().await,
            Self::Consul(server) => server.restart().await,
            // These services run several servers, so a client sees the restart of one as a short pause.
            Self::Bucket(_) | Self::Kubernetes(_) => {
                self.process().pause();
                tokio::time::sleep(RESTART_PAUSE).await;
                self.process().resume();
                Ok(())
            }
            Self::None => panic!("a store on a server"),
        }
    }

    /// Makes a Redis or PostgreSQL server close the connections for notifications and for crash witnesses.
    pub fn end_subscriptions(&self) {
        match self {
            Self::Redis(server) => drop(server.cli(&["CLIENT", "KILL", "TYPE", "pubsub"])),
            // On PostgreSQL, any connection may serve these purposes, so all are closed.
            Self::Postgres(server) => drop(server.terminate_clients()),
            other => panic!("a store on a Redis or PostgreSQL server, not {other:?}"),
        }
    }

    /// Returns the number of leasehold's connections, or 0 if the server does not report them.
    pub(crate) fn connections(&self) -> usize {
        match self {
            Self::Redis(server) => server.cli(&["CLIENT", "LIST"]).text().matches("name=leasehold").count(),
            Self::Postgres(server) => server
                .sql("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'leasehold'")
                .parse()
                .expect("a number"),
            _ => 0,
        }
    }
}
