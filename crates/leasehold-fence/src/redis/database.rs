//! Redis as a resource that a term opens.

use super::{
    Connection, Opened,
    error::map_request_error,
    requests::{self, Requests, Step},
};
use crate::probe::as_no_answer;
use ::redis::aio::ConnectionLike;
use leasehold_core::{
    FencedError, Mark,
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
/// These permissions work on one server, with Sentinel, and in a Cluster. Add the commands of your writes, and
/// the keys of your data if they do not begin with `{RESOURCE}:`.
///
/// ```text
/// ACL SETUSER app on >PASSWORD ~{RESOURCE}:* +eval +evalsha +get +set +getrange +setbit +persist +info +ping +select +cluster|slots +asking
/// ```
///
/// `+persist` lets the user delete at a server that is full. `+info` makes opening fail on a server that may
/// evict these keys. `+ping` serves a probe before the first opening, and the rest are the
/// [rights of the connection](super::Connection#rights), where you also find those for the sentinels.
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
/// * Redis replicates asynchronously, so a failover can lose confirmed writes.
#[derive(Clone)]
pub struct Database<C = Connection> {
    connection: C,
    /// The mark for which this value was first opened. Probes use its keys, and so its server and its rights.
    mark: OnceLock<Mark>,
}

impl Database {
    /// Creates a database that dials `url` when it is first used, reconnects, and follows a failover.
    /// [`Connection::from_url`] lists the forms of the URL.
    ///
    /// # Errors
    /// [`FencedError::Failed`] if the URL is malformed.
    pub fn from_url(url: &str) -> Result<Self, FencedError> {
        Connection::from_url(url).map(Self::new)
    }
}

impl<C: ConnectionLike + Clone + Send + Sync + 'static> Database<C> {
    /// Uses a [`Connection`], which you can make from a `redis::Client`, or any other connection.
    ///
    /// Another connection must reconnect by itself, and its own timeouts apply. A `MultiplexedConnection`
    /// never reconnects. A `ConnectionManager` gives up for good after six refused logins, unless you raise its
    /// number of retries. It also stays on a former primary that keeps its connections open.
    #[must_use]
    pub fn new(connection: C) -> Self {
        Self { connection, mark: OnceLock::new() }
    }
}

impl<C: ConnectionLike + Clone + Send + Sync + 'static> Resource for Database<C> {
    type Handle = Opened<C>;

    async fn open(&self, access: Access) -> Result<Opened<C>, FencedError> {
        self.mark.get_or_init(|| access.mark().clone());
        let requests = Requests::new(self.connection.clone(), access);
        requests.access.own_step(requests.update_record(Step::Open, 0).await)?;
        Ok(Opened::new(requests))
    }

    async fn settle(&self, access: &Access, request: u64) -> Result<(), FencedError> {
        Requests::new(self.connection.clone(), access.clone()).update_record(Step::Settle, request).await
    }

    async fn probe(&self) -> Result<(), FencedError> {
        let mut connection = self.connection.clone();
        let result = match self.mark.get() {
            Some(mark) => requests::probe(&mut connection, mark).await,
            None => redis::cmd("PING").exec_async(&mut connection).await.map_err(map_request_error),
        };
        result.map_err(as_no_answer)
    }
}

impl<C> fmt::Debug for Database<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database").finish_non_exhaustive()
    }
}
