//! The compared locks, as one process with many callers has them. Each caller gives up after [`WAIT`].

use crate::server::{Kind, Server};
use anyhow::Result;
use leasehold::{Node, store::AttemptId};
use redis::aio::MultiplexedConnection;
use std::{convert::Infallible, time::Duration};
use tokio::{
    sync::{Mutex, Semaphore},
    time::{Instant, sleep, timeout_at},
};
use tokio_postgres::{Client, NoTls, Statement};

pub(super) const WAIT: Duration = Duration::from_secs(2);
const TTL: Duration = Duration::from_secs(10);
/// The longest of the random pauses after a refused `SET NX`.
const MAX_PAUSE: Duration = Duration::from_millis(100);
const DELETE_OWN: &str = "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('DEL', KEYS[1]) end";
/// An advisory lock occupies a connection from its request to its release.
const POOL_SIZE: usize = 16;

pub(super) enum Lock {
    Leasehold(Node),
    SetNx(MultiplexedConnection),
    Advisory(Pool),
}

pub(super) struct Pool {
    permits: Semaphore,
    idle: Mutex<Vec<Session>>,
}

struct Session {
    client: Client,
    lock: Statement,
    unlock: Statement,
}

impl Lock {
    /// etcd has no baseline here.
    pub(super) async fn baseline(server: &Server) -> Result<Option<Self>> {
        let url = server.url_at(server.address);
        Ok(match server.kind {
            Kind::Redis => {
                let config = redis::AsyncConnectionConfig::new().set_response_timeout(Some(WAIT));
                let client = redis::Client::open(url)?;
                Some(Self::SetNx(client.get_multiplexed_async_connection_with_config(&config).await?))
            }
            Kind::Postgres => Some(Self::Advisory(Pool::connect(&url).await?)),
            Kind::Etcd => None,
        })
    }

    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Leasehold(_) => "leasehold",
            Self::SetNx(_) => "`SET NX`",
            Self::Advisory(_) => "advisory lock",
        }
    }

    /// Returns whether the work has run under the lock.
    pub(super) async fn hold(&self, key: usize, work: impl Future<Output = ()>) -> bool {
        match self {
            Self::Leasehold(node) => {
                let work = async |_| {
                    work.await;
                    Ok::<_, Infallible>(())
                };
                node.lease(format!("order/{key}")).ttl(TTL).wait(WAIT).hold_scoped(work).await.is_ok()
            }
            Self::SetNx(connection) => hold_by_set_nx(connection.clone(), key, work).await.is_some(),
            Self::Advisory(pool) => pool.hold(key, work).await.is_some(),
        }
    }
}

async fn hold_by_set_nx(
    mut connection: MultiplexedConnection,
    key: usize,
    work: impl Future<Output = ()>,
) -> Option<()> {
    let deadline = Instant::now() + WAIT;
    let owner = AttemptId::random().to_hex();
    let mut set = redis::cmd("SET");
    set.arg(key).arg(&owner).arg("NX").arg("EX").arg(TTL.as_secs());
    while !set.query_async::<bool>(&mut connection).await.ok()? {
        let random = AttemptId::random().as_bytes()[0];
        timeout_at(deadline, sleep(MAX_PAUSE * u32::from(random) / u32::from(u8::MAX))).await.ok()?;
    }
    work.await;
    redis::cmd("EVAL").arg(DELETE_OWN).arg(1).arg(key).arg(&owner).exec_async(&mut connection).await.ok()
}

impl Pool {
    async fn connect(url: &str) -> Result<Self> {
        let mut idle = Vec::new();
        for _ in 0..POOL_SIZE {
            let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
            tokio::spawn(connection);
            let lock = client
                .prepare("SELECT pg_advisory_lock($1) FROM set_config('lock_timeout', $2, true)")
                .await?;
            let unlock = client.prepare("SELECT pg_advisory_unlock($1)").await?;
            idle.push(Session { client, lock, unlock });
        }
        Ok(Self { permits: Semaphore::new(POOL_SIZE), idle: Mutex::new(idle) })
    }

    async fn hold(&self, key: usize, work: impl Future<Output = ()>) -> Option<()> {
        let deadline = Instant::now() + WAIT;
        let key = i64::try_from(key).ok()?;
        let _permit = timeout_at(deadline, self.permits.acquire()).await.ok()?;
        let session = self.idle.lock().await.pop()?;
        // A timeout of zero would mean no limit.
        let millis_left = (deadline - Instant::now()).as_millis().max(1).to_string();
        let locked = session.client.execute(&session.lock, &[&key, &millis_left]).await;
        if locked.is_ok() {
            work.await;
        }
        // A timeout can race with the grant, so this is also sent after a failure.
        let unlocked = session.client.execute(&session.unlock, &[&key]).await;
        self.idle.lock().await.push(session);
        locked.and(unlocked).ok().map(drop)
    }
}
