//! Ends the wait for a server that has been replaced.
//!
//! A host that has lost power closes no connection, so a request to it would wait for its whole time limit
//! although another primary already serves. While an answer is late, the sentinels or the other nodes of the
//! Cluster are therefore asked whether its server still is a primary.

use super::Client;
use leasehold_core::{
    StoreErrorKind,
    driver::{DriverError, address::Host},
};
use redis::RedisError;
use std::{future::pending, io, time::Duration};
use tokio::time::sleep;

/// How often they are asked while an answer is late.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const REPLACED: &str = "the server has been replaced as a primary, and has not answered";

impl Client {
    /// Awaits the answer to a request, unless the sentinels replace `server` first. That ends the request as a
    /// reset of its connection would.
    pub(super) async fn unless_sentinels_replace<T>(
        &self,
        server: Option<&Host>,
        answer: impl Future<Output = Result<T, RedisError>>,
    ) -> Result<T, RedisError> {
        tokio::select! {
            biased;
            answer = answer => answer,
            () = self.until_sentinels_replace(server) => {
                Err(io::Error::new(io::ErrorKind::ConnectionReset, REPLACED).into())
            }
        }
    }

    /// Awaits a step on a pub/sub connection, unless the sentinels or the Cluster replace its `server` first.
    pub(crate) async fn unless_replaced<T>(
        &self,
        server: Option<&Host>,
        step: impl Future<Output = Result<T, DriverError>>,
    ) -> Result<T, DriverError> {
        let replacement = async {
            match server {
                Some(node) if self.is_cluster() => self.until_cluster_replaces(node).await,
                _ => self.until_sentinels_replace(server).await,
            }
        };
        tokio::select! {
            biased;
            result = step => result,
            () = replacement => Err(DriverError::unknown(StoreErrorKind::Unreachable).because(REPLACED)),
        }
    }

    /// Waits until the sentinels have replaced `server`, or for ever if they have not named it.
    pub(super) async fn until_sentinels_replace(&self, server: Option<&Host>) {
        let Some(server) = server else { return pending().await };
        loop {
            sleep(POLL_INTERVAL).await;
            if Box::pin(self.is_replaced(Some(server))).await {
                return;
            }
        }
    }

    async fn until_cluster_replaces(&self, node: &Host) {
        loop {
            sleep(POLL_INTERVAL).await;
            let primaries = Box::pin(self.primaries()).await;
            if primaries.is_ok_and(|primaries| primaries.is_complete && !primaries.nodes.contains(node)) {
                return;
            }
        }
    }
}
