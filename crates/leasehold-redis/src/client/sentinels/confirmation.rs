//! Asks the replicas whether a server is still the primary, when too few sentinels say so.
//!
//! A failover promotes a replica, which then no longer confirms the old primary's writes. So a write that
//! *all* replicas confirm was made before any promotion, and each possible successor has it. One replica is
//! not enough, because it may be cut off together with the primary.
//!
//! `WAIT` is sent on the connection of the write, so it covers that write, and needs no further connection.
//! It holds up the later requests there, but their answers would need the same confirmation.
//!
//! Replicas confirm only the writes of one connection. So if a repeated request finds that its first try was
//! carried out, only the sentinels can confirm it. Otherwise its outcome is unknown, and the next attempt
//! writes again.

use crate::{
    client::{Client, Connection, connection::Confirmation},
    error::describe_error,
};
use futures_util::future::join;
use leasehold_core::{BootClock, Clock, StoreErrorKind, driver::DriverError};
use redis::{FromRedisValue, RedisError, Value};
use std::{sync::atomic::Ordering::Relaxed, time::Duration};
use tokio::sync::oneshot;

/// The longest time for which one `WAIT` blocks its connection.
const MAX_WAIT: Duration = Duration::from_secs(3);

impl Client {
    /// Waits until all replicas have the writes that `connection` has answered so far. Concurrent callers share
    /// a question, which continues if they stop waiting, so at most one `WAIT` blocks the connection.
    pub(super) async fn confirm_by_replicas(&self, connection: &Connection) -> Result<(), DriverError> {
        let called_at = BootClock.now();
        let Some(primary) = connection.named_primary() else { return Ok(()) };
        let mut latest = primary.confirmation.clone().lock_owned().await;
        if let Some(confirmation) = &*latest
            && confirmation.asked_at > called_at
        {
            return confirmation.result.clone();
        }

        let mut connection = connection.clone();
        connection.apply_limits(&self.config().limits);
        connection.apply_caller_limit(&self.config().limits);
        let client = self.clone();
        let (result_tx, result_rx) = oneshot::channel();
        self.spawn(async move {
            let asked_at = BootClock.now();
            let result = client.wait_for_all_replicas(connection).await;
            *latest = Some(Confirmation { asked_at, result: result.clone() });
            result_tx.send(result).ok();
        });
        // The task is aborted if the client or its runtime has shut down.
        result_rx.await.unwrap_or_else(|_| Err(DriverError::unknown(StoreErrorKind::Unreachable)))
    }

    async fn wait_for_all_replicas(&self, mut connection: Connection) -> Result<(), DriverError> {
        // A primary forgets a silent replica after a minute, so the highest count is kept until the sentinels
        // answer again. They know of replicas that this process has never seen connected.
        let most_replicas = &self.inner.most_replicas;
        let at_least = u32::from(self.inner.sentinels.borrow().knows_replicas);
        let timeout = (self.config().limits.response() / 2).min(MAX_WAIT);
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX).max(1);
        let mut role_connection = connection.clone();
        let unanswered = |error: RedisError| {
            unconfirmed(&format!("its replicas cannot be asked ({})", describe_error(&error)))
        };
        loop {
            let expected = most_replicas.load(Relaxed).max(at_least);
            let wait = redis::cmd("WAIT").arg(expected).arg(timeout_ms).into();
            let (connected, confirmed) =
                join(count_replicas(&mut role_connection), connection.execute(&wait)).await;
            let Some(connected) = connected.map_err(unanswered)? else {
                return Err(unconfirmed("it has become a replica"));
            };
            most_replicas.fetch_max(connected, Relaxed);
            let confirmed =
                confirmed.and_then(|count| Ok(u32::from_redis_value(count)?)).map_err(unanswered)?;

            let needed = expected.max(connected);
            if confirmed >= needed {
                return Ok(());
            }
            if confirmed < expected {
                return Err(unconfirmed(&format!(
                    "only {confirmed} of {needed} replicas confirmed the write within {timeout:?}"
                )));
            }
            // There are more replicas than expected, and `WAIT` has not waited for the further ones.
        }
    }
}

/// Returns how many replicas are connected to a server, or `None` if it is not a primary.
pub(super) async fn count_replicas(server: &mut Connection) -> Result<Option<u32>, RedisError> {
    let count = match server.execute(&(&mut redis::cmd("ROLE")).into()).await {
        // The user may lack permission for `ROLE`, so fall back to `INFO`.
        Err(error) if error.code().is_some() => {
            let info = server.execute(&redis::cmd("INFO").arg("REPLICATION").into()).await?;
            let info = String::from_redis_value(info)?;
            if !info.contains("role:master") {
                return Ok(None);
            }
            info.matches("state=online").count()
        }
        role => match &Vec::<Value>::from_redis_value(role?)?[..] {
            [Value::BulkString(role), _offset, Value::Array(replicas)] if role == b"master" => replicas.len(),
            [Value::BulkString(role), ..] if role == b"master" => 0,
            _ => return Ok(None),
        },
    };
    Ok(Some(u32::try_from(count).unwrap_or(u32::MAX)))
}

/// Returns the error for a write that neither the sentinels nor the replicas confirm. `problem` is why the
/// replicas do not.
fn unconfirmed(problem: &str) -> DriverError {
    DriverError::unknown(StoreErrorKind::Unreachable).because(format!(
        "the primary may be cut off and replaced: too few sentinels of the address confirm it, and {problem}"
    ))
}
