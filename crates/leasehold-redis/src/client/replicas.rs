//! Requests that wait until replicas have their write. Each needs a connection of its own, because `WAIT`
//! blocks all later requests on its connection.

use super::{Client, Connection, RetryHistory};
use crate::{
    config::Wait,
    error::{failure, is_connection_lost},
    script::Request,
};
use leasehold_core::{StoreErrorKind, driver::DriverError, sync::lock};
use redis::Value;
use std::sync::Mutex;
use tokio::sync::{Semaphore, oneshot};

/// The largest number of connections in the pool. Further requests wait for a free one.
const MAX_CONNECTIONS: usize = 16;

/// The pool of connections on which `WAIT` is sent.
pub(super) struct WaitPool {
    permits: Semaphore,
    // A std mutex, because it is never held across an await.
    pub(super) idle: Mutex<Vec<Connection>>,
}

impl Default for WaitPool {
    fn default() -> Self {
        Self { permits: Semaphore::new(MAX_CONNECTIONS), idle: Mutex::default() }
    }
}

/// The answer to a request that waited for replicas.
pub(crate) struct ReplicatedAnswer {
    pub(crate) value: Value,
    /// Whether an earlier try of the request may have been carried out too.
    pub(crate) is_repeated: bool,
    /// How many replicas have the write, or why this is unknown.
    pub(crate) replicas: Result<u32, DriverError>,
}

impl Client {
    /// Sends a request followed by `WAIT`, which blocks until `wait.replicas` replicas have the write or
    /// `wait.timeout` has passed. Retries as [`execute`](Self::execute) does, but never batches.
    pub(crate) async fn execute_then_wait(
        &self,
        request: &Request,
        wait: Wait,
    ) -> Result<ReplicatedAnswer, DriverError> {
        // If the server is unreachable, report that at once, without waiting for a free connection.
        self.connection().await?;
        // The semaphore is never closed.
        let _permit = self.inner.replicas.permits.acquire().await.ok();

        let mut history = RetryHistory::default();
        loop {
            let result = self.take_or_connect(wait).await;
            let mut connection = result.map_err(|error| error.with_unknown(history.may_have_run))?;
            let answer = connection.execute_then_wait(request, wait).await;
            let sentinel_host = connection.sentinel_host();
            if answer.as_ref().is_err_and(is_connection_lost) {
                // If one connection has ended, the idle ones have probably ended too.
                lock(&self.inner.replicas.idle).clear();
            } else {
                lock(&self.inner.replicas.idle).push(connection);
            }

            if let Some((value, replicas)) =
                self.resolve_answer(request, sentinel_host, answer, &mut history).await?
            {
                let replicas = replicas.map_err(|error| failure(&error));
                return Ok(ReplicatedAnswer { value, is_repeated: history.may_have_run, replicas });
            }
        }
    }

    /// Opens a connection whose response timeout allows for the time that `WAIT` may block.
    async fn open_wait_connection(&self, wait: Wait) -> Result<Connection, DriverError> {
        let response_timeout = self.config().limits.response() + wait.timeout;
        let connection = if self.has_sentinels() {
            self.connect_via_sentinels(response_timeout).await?
        } else {
            self.inner.servers.connect(response_timeout).await?
        };
        self.verify_connection(connection).await
    }

    /// Takes an idle connection from the pool, or opens a new one. If that fails, also drops the shared
    /// connection, except in a Cluster.
    async fn take_or_connect(&self, wait: Wait) -> Result<Connection, DriverError> {
        if let Some(connection) = lock(&self.inner.replicas.idle).pop() {
            return Ok(connection);
        }
        // If the shared connection cannot be opened, another one cannot either.
        let (_, generation) = self.connection().await?;

        let (result_tx, result_rx) = oneshot::channel();
        let client = self.clone();
        self.spawn(async move {
            let result = client.open_wait_connection(wait).await;

            // The server may be gone, so drop the shared connection too, unless it has been replaced
            // meanwhile. Later requests then go through its reconnection and backoff.
            if result.is_err() && !client.is_cluster() {
                let mut state = client.lock();
                if state.generation == generation {
                    state.connection = None;
                }
            }

            // If the caller has stopped waiting, keep the connection for the next one.
            let send_result = result_tx.send(result);
            if let Err(Ok(connection)) = send_result {
                lock(&client.inner.replicas.idle).push(connection);
            }
        });
        // The sender is dropped if the task is aborted, because the client or its runtime has shut down.
        result_rx.await.unwrap_or_else(|_| Err(StoreErrorKind::Unreachable.into()))
    }
}
