//! Redis as a resource that a term opens.

use super::{
    Opened,
    error::{for_retry, map_request_error},
    keys,
    requests::{Requests, Step},
};
use ::redis::{Value, aio::ConnectionLike};
use leasehold_core::{
    FencedError,
    resource::{Access, Resource},
};
use std::{fmt, sync::OnceLock};

/// A Redis or Valkey database that terms open with `Term::open`, which returns an [`Opened`]. Cloning is as
/// cheap as cloning the connection.
///
/// See the [module documentation](super) for an example.
///
/// # Keys and rights
/// The mark is the one that [`Fenced`](super::Fenced) uses, at `{RESOURCE}:fence:LEASE`. The key
/// `{RESOURCE}:requests:LEASE` records which writes of the latest term have run, in 65 bytes to 17 kB. If the
/// server loses it, that term ends at its next write. [`retire`](super::retire()) removes both keys. Work under
/// several leases uses the mark of each.
///
/// The user needs `+eval +evalsha +get +set +getrange +setbit`, the commands of its writes, and access to
/// these keys and to those of the data. With `+persist`, it can also delete at a server that is full.
///
/// # Costs and limits
/// Opening, a read and a write are one script each. A refused or unknown write costs one or two more.
///
/// * A write that the client sends twice, as a `ClusterConnection` does after an I/O error, takes effect
///   once, and is `Unknown`. A write that more than 65,536 later requests have overtaken may be skipped, and
///   is then `Unknown` too.
/// * A write to a server that is away or read-only is `Unknown`, and later calls wait until that server
///   accepts writes. A read waits for a primary too.
/// * At a full server, writes other than deletions fail, and the health probe takes that for an outage.
/// * A `ConnectionManager` stays on a former primary that keeps its connections open, and its replica then
///   hands its work over. If all replicas are affected, run `CLIENT KILL TYPE normal` on that server.
/// * Redis replicates asynchronously, so a failover can lose confirmed writes.
#[derive(Clone)]
pub struct Database<C> {
    connection: C,
    /// A key that never exists, on the server of the resource for which this value was opened.
    probe_key: OnceLock<String>,
}

impl<C: ConnectionLike + Clone + Send + Sync + 'static> Database<C> {
    /// Uses your connection, which should reconnect by itself, as a `ConnectionManager` and a
    /// `ClusterConnection` do. Once a `MultiplexedConnection` is broken, each term fails to use it.
    ///
    /// The connection's timeouts apply, and a write that exceeds them is `Unknown`.
    #[must_use]
    pub fn new(connection: C) -> Self {
        Self { connection, probe_key: OnceLock::new() }
    }
}

impl<C: ConnectionLike + Clone + Send + Sync + 'static> Resource for Database<C> {
    type Handle = Opened<C>;

    async fn open(&self, access: Access) -> Result<Opened<C>, FencedError> {
        self.probe_key.get_or_init(|| keys::requests_prefix(&access.mark().resource));
        let requests = Requests::new(self.connection.clone(), access);
        requests.update_record(Step::Open, 0).await?;
        Ok(Opened::new(requests))
    }

    async fn settle(&self, access: &Access, request: u64) -> Result<(), FencedError> {
        Requests::new(self.connection.clone(), access.clone()).update_record(Step::Settle, request).await
    }

    async fn probe(&self) -> Result<(), FencedError> {
        let command = match self.probe_key.get() {
            // This write changes nothing, but a former primary refuses it.
            Some(key) => redis::cmd("SET").arg(key).arg("").arg("XX").clone(),
            None => redis::cmd("PING"),
        };
        let reply = self.connection.clone().req_packed_command(&command).await;
        reply.and_then(Value::extract_error).map(drop).map_err(|error| for_retry(map_request_error(error)))
    }
}

impl<C> fmt::Debug for Database<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database").finish_non_exhaustive()
    }
}
