//! The readiness and health of a [`Replica`], for the application's own HTTP server.

use super::Replica;
use http::StatusCode;
use leasehold_runtime::extension::{self, ProbeResult};

impl Replica {
    /// Returns whether this replica should get requests. See [`readiness`](Self::readiness).
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.readiness().0.is_success()
    }

    /// Returns the response to a readiness probe, by the rules of `/readyz`. An axum handler can return it as
    /// it is. It needs no telemetry, and does not ask the store.
    ///
    /// The status is 200 if the replica should get requests, whether or not it leads. It is 503:
    ///
    /// - before [`run`](Self::run), and from the beginning of its shutdown;
    /// - while the elections and groups that keep warm have not [warmed up](leasehold_runtime::Election::warmed_up).
    ///   Once this method or `is_ready` has reported readiness, it waits for no further warm-up;
    /// - while a kind of entity that it serves is renamed, missing from the database, or bound to another store;
    /// - while the function that you gave to `Setup::ready` of its telemetry returns `false`. That function
    ///   must therefore not call this one.
    ///
    /// The text is `ready`, `not ready` or `warming up`, and a newline.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// let replica = leasehold::service::Replica::in_memory().await?;
    /// assert_eq!(replica.readiness().0, 503);
    /// let _stopped = replica.run(async |_stopping| assert_eq!(replica.readiness().0, 200)).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn readiness(&self) -> (StatusCode, String) {
        response(extension::readiness(&self.node, &|| {
            self.probe.is_ready() && self.probe.passes_user_check()
        }))
    }

    /// Returns the response to a liveness probe, by the rules of `/healthz`. An axum handler can return it as
    /// it is. It needs no telemetry, and does not ask the store.
    ///
    /// The status is 503 only if a restart may help: the replica leads nothing, and the store denies it access,
    /// the store's certificate is not trusted, or an election has given up. It stays 200 during an outage of
    /// the store, so that the probe restarts no replicas.
    ///
    /// The text is `ok`, or a line for each problem. Those lines name leases and resources, but quote no error.
    #[must_use]
    pub fn health(&self) -> (StatusCode, String) {
        response(extension::health(&self.node))
    }
}

fn response(result: ProbeResult) -> (StatusCode, String) {
    (if result.is_ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, result.text)
}
