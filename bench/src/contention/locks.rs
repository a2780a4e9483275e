//! The locks that are compared. Each value has connections of its own, as another process has them.

use super::etcd::EtcdLock;
use crate::{
    resource::Resource,
    server::{Kind, Server, replica},
};
use anyhow::{Result, ensure};
use leasehold::{Node, store::AttemptId};
use redis::aio::MultiplexedConnection;
use std::{net::SocketAddr, time::Duration};
use tokio_postgres::{Client, NoTls, Statement};

pub(super) const TTL: Duration = Duration::from_secs(3);
const NAME: &str = "order";
const WORK: Duration = Duration::from_millis(5);
/// The longest of the random pauses after a refused `SET NX`.
const MAX_PAUSE: Duration = Duration::from_millis(100);
const DELETE_OWN: &str = "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('DEL', KEYS[1]) end";

pub(super) enum Lock {
    Leasehold(Node),
    SetNx(MultiplexedConnection),
    Advisory { client: Client, lock: Statement, unlock: Statement },
    Etcd(EtcdLock),
}

pub(super) const fn baseline_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Redis => "`SET NX`",
        Kind::Postgres => "advisory lock",
        Kind::Etcd => "etcd's lock",
    }
}

impl Lock {
    pub(super) async fn leasehold(url: &str, number: usize) -> Result<Self> {
        let store = leasehold::connect(url).await?;
        Ok(Self::Leasehold(Node::builder(store).replica(replica(number).as_str()).start().await?))
    }

    pub(super) async fn baseline(server: &Server, relay: SocketAddr) -> Result<Self> {
        let url = server.url_at(relay);
        Ok(match server.kind {
            Kind::Redis => Self::SetNx(redis::Client::open(url)?.get_multiplexed_async_connection().await?),
            Kind::Postgres => {
                let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
                tokio::spawn(connection);
                let lock = client.prepare("SELECT pg_advisory_lock(1)").await?;
                let unlock = client.prepare("SELECT pg_advisory_unlock(1)").await?;
                Self::Advisory { client, lock, unlock }
            }
            Kind::Etcd => Self::Etcd(EtcdLock::connect(relay).await?),
        })
    }

    pub(super) async fn hold(&mut self, resource: &Resource) -> Result<()> {
        let work = resource.write(WORK);
        match self {
            Self::Leasehold(node) => {
                let finished = node.lease(NAME).ttl(TTL).hold_scoped(|_| work).await?;
                ensure!(finished.lost.is_none(), "a holder has lost its lease");
                finished.output?;
            }
            Self::SetNx(connection) => {
                let owner = AttemptId::random().to_hex();
                let mut set = redis::cmd("SET");
                set.arg(NAME).arg(&owner).arg("NX").arg("EX").arg(TTL.as_secs());
                while !set.query_async::<bool>(connection).await? {
                    let random = AttemptId::random().as_bytes()[0];
                    tokio::time::sleep(MAX_PAUSE * u32::from(random) / u32::from(u8::MAX)).await;
                }
                work.await?;
                redis::cmd("EVAL")
                    .arg(DELETE_OWN)
                    .arg(1)
                    .arg(NAME)
                    .arg(&owner)
                    .exec_async(connection)
                    .await?;
            }
            Self::Advisory { client, lock, unlock } => {
                client.execute(&*lock, &[]).await?;
                work.await?;
                client.execute(&*unlock, &[]).await?;
            }
            Self::Etcd(lock) => {
                let key = lock.lock(NAME).await?;
                work.await?;
                lock.unlock(key).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn close(self) {
        if let Self::Leasehold(node) = self {
            let _ = node.shutdown(TTL).await;
        }
    }
}
