//! Requests to the servers of a Cluster.
//!
//! The client of the `redis` crate finds the server of a slot, and keeps a map of the slots. Its own retries
//! are turned off: it would also repeat requests that may have been carried out, and report only the last
//! answer. This module retries only requests that were certainly not executed.

use leasehold_core::backoff::doubled;
use redis::{
    Cmd, ErrorKind, Pipeline, RedisError, ServerErrorKind, Value,
    aio::ConnectionLike,
    cluster_async::ClusterConnection,
    cluster_routing::{Route, SingleNodeRoutingInfo, SlotAddr},
};
use std::{io, time::Duration};
use tokio::time::timeout;

/// How many times a request that was certainly not executed is retried.
const MAX_RETRIES: u32 = 6;
/// The delay before the first retry. It doubles each time.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(5);

/// A connection to all servers of a Cluster.
#[derive(Clone)]
pub(crate) struct Cluster {
    pub(super) connection: ClusterConnection,
    /// The time limit of a request, including the time that it is queued.
    ///
    /// The `redis` crate's timeout starts only when a request is sent. The crate queues all requests while it
    /// updates its slot map, and with a silent server, that update lasts several timeouts.
    pub(super) limit: Duration,
}

impl Cluster {
    async fn send(&mut self, cmd: &Cmd) -> Result<Value, RedisError> {
        with_timeout(self.limit, self.connection.req_packed_command(cmd)).await?.extract_error()
    }

    async fn send_to(
        &mut self,
        node: SingleNodeRoutingInfo,
        pipeline: Pipeline,
    ) -> Result<Vec<Value>, RedisError> {
        let count = pipeline.len();
        with_timeout(self.limit, self.connection.route_pipeline(pipeline, 0, count, node)).await
    }
}

async fn with_timeout<T>(
    limit: Duration,
    answer: impl Future<Output = Result<T, RedisError>>,
) -> Result<T, RedisError> {
    match timeout(limit, answer).await.map_err(io::Error::from)? {
        // If a connection for updating the slot map is refused, the `redis` crate fails all requests with
        // that error, even those already sent. It is turned into a generic I/O error, so that callers do not
        // conclude that nothing was sent.
        Err(error) if error.is_connection_refusal() => Err(io::Error::other(error.to_string()).into()),
        answer => answer,
    }
}

/// Sends a command to the server that has its slot. Follows `ASK` redirections and retries temporary
/// refusals, up to [`MAX_RETRIES`] times in all.
pub(super) async fn execute(cluster: &mut Cluster, cmd: &Cmd) -> Result<Value, RedisError> {
    let mut answer = cluster.send(cmd).await;
    for retries in 0..MAX_RETRIES {
        answer = match answer {
            Err(error) if error.kind() == ErrorKind::Server(ServerErrorKind::Ask) => {
                // The slot is being moved. If the target is unknown, ask its current server again.
                match redirect_target(&error) {
                    Some(node) => send_after_asking(cluster, node, cmd).await,
                    None => cluster.send(cmd).await,
                }
            }
            Err(error) if is_safe_to_retry(&error) => {
                // Give the Cluster time to settle, and the client time to update its slot map.
                tokio::time::sleep(doubled(FIRST_RETRY_DELAY, retries, Duration::MAX)).await;
                cluster.send(cmd).await
            }
            answer => return answer.map_err(map_redirect_error),
        }
    }
    answer.map_err(map_redirect_error)
}

/// Sends a command without a key to the server that has a slot.
pub(super) async fn execute_at(cluster: &mut Cluster, cmd: &Cmd, slot: u16) -> Result<Value, RedisError> {
    let mut pipeline = Pipeline::with_capacity(1);
    pipeline.add_command(cmd.clone());
    execute_pipeline(cluster, &pipeline, slot).await?.pop().unwrap_or(Value::Nil).extract_error()
}

/// Sends several commands to the server that has a slot. The whole pipeline is retried if its
/// first command was certainly not carried out, so the other commands must be safe to repeat, as `WAIT` is.
pub(super) async fn execute_pipeline(
    cluster: &mut Cluster,
    pipeline: &Pipeline,
    slot: u16,
) -> Result<Vec<Value>, RedisError> {
    let mut retries = 0;
    loop {
        let server = SingleNodeRoutingInfo::SpecificNode(Route::new(slot, SlotAddr::Master));
        let answers = cluster.send_to(server, pipeline.clone()).await;
        let error = match &answers {
            Ok(answers) => answers.first().cloned().unwrap_or(Value::Nil).extract_error().err(),
            Err(error) => Some(error.clone()),
        };
        match error {
            Some(error) if is_safe_to_retry(&error) && retries == MAX_RETRIES => {
                return Err(map_redirect_error(error));
            }
            Some(error) if is_safe_to_retry(&error) => {
                tokio::time::sleep(doubled(FIRST_RETRY_DELAY, retries, Duration::MAX)).await;
                retries += 1;
            }
            _ => return answers,
        }
    }
}

/// Converts a `MOVED` or `ASK` error that persists after all retries into `TRYAGAIN`. The target node is down
/// or does not have the slot yet, so the error must be reported as temporary, not as a wrong address.
fn map_redirect_error(error: RedisError) -> RedisError {
    if !matches!(error.kind(), ErrorKind::Server(ServerErrorKind::Moved | ServerErrorKind::Ask)) {
        return error;
    }
    let detail = error.detail().unwrap_or_default();
    let message =
        format!("the server of this hash slot does not answer, or the slot is being moved: {detail}");
    redis::make_extension_error("TRYAGAIN".to_owned(), Some(message))
}

/// Whether the request was certainly not carried out, for a temporary reason: the Cluster is changing, or
/// there is no connection to the node.
fn is_safe_to_retry(error: &RedisError) -> bool {
    use ServerErrorKind::{Ask, BusyLoading, ClusterDown, MasterDown, Moved, ReadOnly, TryAgain};
    match error.kind() {
        ErrorKind::Server(kind) => {
            matches!(kind, Moved | Ask | TryAgain | ClusterDown | MasterDown | BusyLoading | ReadOnly)
        }
        ErrorKind::ClusterConnectionNotFound => true,
        _ => false,
    }
}

/// Returns the server to which a slot is being moved.
fn redirect_target(error: &RedisError) -> Option<SingleNodeRoutingInfo> {
    let (address, _slot) = error.redirect_node()?;
    let (host, port) = address.rsplit_once(':')?;
    // Redis sends an empty host or `?` if it does not know the node's endpoint.
    if host.is_empty() || host == "?" {
        return None;
    }
    Some(SingleNodeRoutingInfo::ByAddress { host: host.to_owned(), port: port.parse().ok()? })
}

/// Sends a command to `node` after `ASKING`, which lets it use a slot that the node is still importing.
async fn send_after_asking(
    cluster: &mut Cluster,
    node: SingleNodeRoutingInfo,
    cmd: &Cmd,
) -> Result<Value, RedisError> {
    let mut pipeline = Pipeline::with_capacity(2);
    pipeline.cmd("ASKING").add_command(cmd.clone());
    let mut values = cluster.send_to(node, pipeline).await?;
    let answer = values.pop().unwrap_or(Value::Nil).extract_error();
    let asking_answer = values.pop().unwrap_or(Value::Nil).extract_error();
    match asking_answer {
        // If `ASKING` was refused, for example by an ACL, that is why the command failed, so report that
        // error.
        Err(error) if answer.is_err() => Err(error),
        _ => answer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_core::StoreErrorKind;

    #[tokio::test]
    async fn refused_connection_has_unknown_outcome() {
        let refusal = async { Err::<(), _>(io::Error::from(io::ErrorKind::ConnectionRefused).into()) };
        let error = crate::error::failure(&with_timeout(Duration::MAX, refusal).await.unwrap_err());
        assert!(error.is_unknown() && *error.kind() == StoreErrorKind::Unreachable, "I7: {error:?}");
    }
}
