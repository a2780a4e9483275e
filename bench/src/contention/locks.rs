//! The locks that are compared. Each value has connections of its own, as another process has them.

use super::{cases::Case, etcd::EtcdLock};
use crate::{
    resource::Resource,
    server::{Kind, Server, replica},
};
use anyhow::Result;
use leasehold::{Node, store::AttemptId};
use redis::aio::MultiplexedConnection;
use std::{net::SocketAddr, time::Duration};
use tokio_postgres::{Client, NoTls, Statement};

pub(super) const TTL: Duration = Duration::from_secs(3);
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
                let lock = client.prepare("SELECT pg_advisory_lock($1)").await?;
                let unlock = client.prepare("SELECT pg_advisory_unlock($1)").await?;
                Self::Advisory { client, lock, unlock }
            }
            Kind::Etcd => Self::Etcd(EtcdLock::connect(relay).await?),
        })
    }

    /// Holds one of the case's names, chosen at random. Returns `false` if leasehold has failed or given up.
    pub(super) async fn hold(&mut self, case: Case, resources: &[Resource]) -> Result<bool> {
        let number = u16::from_be_bytes([random_byte(), random_byte()]) % case.names;
        let name = if case.names == 1 { "order".to_owned() } else { format!("order/{number}") };
        let work = resources[usize::from(number)].write(case.work);
        match self {
            Self::Leasehold(node) => {
                let mut lease = node.lease(name).ttl(TTL);
                if let Some(wait) = case.wait {
                    lease = lease.wait(wait);
                }
                // An overlap must end the run, unlike a failure of the hold.
                let mut written = Ok(());
                let held = lease.hold_scoped(async |_| {
                    written = work.await;
                    anyhow::Ok(())
                });
                let is_served = held.await.is_ok_and(|finished| finished.lost.is_none());
                return written.map(|()| is_served);
            }
            Self::SetNx(connection) => {
                let owner = AttemptId::random().to_hex();
                let mut set = redis::cmd("SET");
                set.arg(&name).arg(&owner).arg("NX").arg("EX").arg(TTL.as_secs());
                while !set.query_async::<bool>(connection).await? {
                    tokio::time::sleep(MAX_PAUSE * u32::from(random_byte()) / u32::from(u8::MAX)).await;
                }
                work.await?;
                redis::cmd("EVAL")
                    .arg(DELETE_OWN)
                    .arg(1)
                    .arg(&name)
                    .arg(&owner)
                    .exec_async(connection)
                    .await?;
            }
            Self::Advisory { client, lock, unlock } => {
                client.execute(&*lock, &[&i64::from(number)]).await?;
                work.await?;
                client.execute(&*unlock, &[&i64::from(number)]).await?;
            }
            Self::Etcd(lock) => {
                let key = lock.lock(&name).await?;
                work.await?;
                lock.unlock(key).await?;
            }
        }
        Ok(true)
    }
}

fn random_byte() -> u8 {
    AttemptId::random().as_bytes()[0]
}
