//! A connection for requests: to one server, or to a Cluster.

use super::{
    cluster::{self, Cluster},
    uploads::Uploads,
};
use crate::{config::Wait, names::slot, script::Request};
use leasehold_core::{
    Moment,
    driver::{DriverError, address::Host},
    internal::link::Limits,
};
use redis::{
    Cmd, ErrorKind, FromRedisValue, Pipeline, RedisError, ServerErrorKind, Value, aio::MultiplexedConnection,
};
use std::sync::Arc;
use tokio::sync::Mutex;

/// A connection. Clones share it; it closes with the last of them.
#[derive(Clone)]
pub(crate) enum Connection {
    /// A connection to one server, which may be a primary that the sentinels have named.
    Server(MultiplexedConnection, Option<NamedPrimary>, Uploads),
    Cluster(Cluster),
}

/// The server of a connection, if the sentinels have named it.
#[derive(Clone)]
pub(crate) struct NamedPrimary {
    host: Arc<Host>,
    /// What the replicas last said about this connection's writes. It is locked while they are asked.
    pub(super) confirmation: Arc<Mutex<Option<Confirmation>>>,
}

/// Whether all replicas have the writes that a connection had answered before `asked_at`.
pub(super) struct Confirmation {
    pub(super) asked_at: Moment,
    pub(super) result: Result<(), DriverError>,
}

impl Connection {
    /// Records the server as the primary that the sentinels have named.
    pub(super) fn with_sentinel_host(mut self, host: Host) -> Self {
        if let Self::Server(_, primary, _) = &mut self {
            *primary = Some(NamedPrimary { host: host.into(), confirmation: Arc::default() });
        }
        self
    }

    pub(super) const fn named_primary(&self) -> Option<&NamedPrimary> {
        match self {
            Self::Server(_, primary, _) => primary.as_ref(),
            Self::Cluster(_) => None,
        }
    }

    /// Returns the server's address, if it came from the sentinels.
    pub(super) fn sentinel_host(&self) -> Option<&Host> {
        Some(&*self.named_primary()?.host)
    }

    /// Updates the timeout of this handle. `limits` changes over time, because it is derived from the ttls of
    /// the leases in use.
    pub(super) fn apply_limits(&mut self, limits: &Limits) {
        match self {
            Self::Server(connection, ..) => connection.set_response_timeout(limits.response()),
            Self::Cluster(connection) => connection.limit = limits.request(),
        }
    }

    /// Lengthens the timeout of this handle if the current task is renewing a lease. Has no effect in a
    /// Cluster.
    pub(super) fn apply_caller_limit(&mut self, limits: &Limits) {
        if let Self::Server(connection, ..) = self {
            connection.set_response_timeout(limits.for_caller(limits.response()));
        }
    }

    /// Sends a request. If the server does not have the script, resends the request with the script's source
    /// instead of its hash, unless another caller's source is already on its way.
    pub(crate) async fn execute(&mut self, request: &Request) -> Result<Value, RedisError> {
        if let (Self::Cluster(connection), Some(slot)) = (&mut *self, request.slot) {
            return Box::pin(cluster::execute_at(connection, &request.cmd, slot)).await;
        }
        let mut answer = self.send(&request.cmd).await;
        if !lacks_script(&answer) {
            return answer;
        }
        let upload = match self {
            Self::Server(.., uploads) => request.script_hash().and_then(|hash| uploads.begin(hash)),
            // Another caller's source may go to another node.
            Self::Cluster(_) => return self.send(&request.with_text()).await,
        };
        if upload.is_none() {
            // This queues behind the source. It fails again if a proxy leads the two to different servers.
            answer = self.send(&request.cmd).await;
        }
        if lacks_script(&answer) { self.send(&request.with_text()).await } else { answer }
    }

    async fn send(&mut self, cmd: &Cmd) -> Result<Value, RedisError> {
        match self {
            Self::Server(connection, ..) => match connection.send_packed_command(cmd).await? {
                // An error nested in an answer is left to the caller, because it concerns only one of several
                // entries.
                Value::ServerError(error) => Err(error.into()),
                answer => Ok(answer),
            },
            Self::Cluster(connection) => cluster::execute(connection, cmd).await,
        }
    }

    /// Sends a request, then waits for replicas. Returns the answer, and the number of replicas that have the
    /// write. The inner error is that of `WAIT` alone: the request itself has then succeeded.
    pub(super) async fn execute_then_wait(
        &mut self,
        request: &Request,
        wait: Wait,
    ) -> Result<(Value, Result<u32, RedisError>), RedisError> {
        let mut pipeline = Pipeline::with_capacity(2);
        // The script is sent as source rather than by hash, so that it cannot fail with `NOSCRIPT` while
        // `WAIT` is already queued behind it.
        pipeline.add_command(request.with_text());
        let timeout_ms = u64::try_from(wait.timeout.as_millis()).unwrap_or(u64::MAX);
        pipeline.cmd("WAIT").arg(wait.replicas).arg(timeout_ms);

        let mut answers = match self {
            Self::Server(connection, ..) => {
                connection.send_packed_commands(&pipeline, 0, pipeline.len()).await?
            }
            Self::Cluster(connection) => {
                cluster::execute_pipeline(connection, &pipeline, slot(request.first_key())).await?
            }
        };

        let replica_count = answers.pop().unwrap_or(Value::Nil).extract_error();
        let answer = answers.pop().unwrap_or(Value::Nil).extract_error()?;
        Ok((answer, replica_count.and_then(|count| Ok(u32::from_redis_value(count)?))))
    }
}

fn lacks_script(answer: &Result<Value, RedisError>) -> bool {
    answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Server(ServerErrorKind::NoScript))
}
