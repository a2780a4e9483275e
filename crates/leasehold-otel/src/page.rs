//! The HTTP endpoint for Prometheus and for health probes. It runs on this crate's runtime, so that it
//! answers even if the application's is busy.

use crate::{catalogue::ReloadFailed, error::SetupError, positions::Positions};
use axum::{
    Router,
    extract::Path,
    http::{StatusCode, header::CONTENT_TYPE},
    response::IntoResponse,
    routing::get,
};
use leasehold_runtime::extension::ProbeResult;
use prometheus::{Encoder, Registry, TEXT_FORMAT, TextEncoder};
use std::{
    fmt::Write,
    net::{SocketAddr, TcpListener},
    sync::{Arc, atomic::Ordering},
};
use tokio::runtime::Handle;

/// The state from which the HTTP endpoint answers.
pub(crate) struct Page {
    pub(crate) registry: Registry,
    /// The leases that this process leads or campaigns for.
    pub(crate) positions: Arc<Positions>,
    /// Whether the `leasehold` command has failed to reload its crontab, which `/healthz` reports.
    pub(crate) reload_failed: ReloadFailed,
    /// The application's readiness check, which `/readyz` calls.
    pub(crate) ready: Box<dyn Fn() -> bool + Send + Sync>,
}

/// Serves the endpoint at `address` until the runtime ends. Returns the actual address.
pub(crate) fn serve(page: Page, address: SocketAddr, runtime: &Handle) -> Result<SocketAddr, SetupError> {
    let _entered = runtime.enter();
    let bound = TcpListener::bind(address).and_then(|listener| {
        listener.set_nonblocking(true)?;
        Ok((listener.local_addr()?, tokio::net::TcpListener::from_std(listener)?))
    });
    let (local_address, listener) = bound.map_err(|source| SetupError::Bind { address, source })?;

    let app = router(Arc::new(page));
    runtime.spawn(async move { axum::serve(listener, app).await });
    Ok(local_address)
}

fn router(page: Arc<Page>) -> Router {
    let health = page.clone();
    let ready = page.clone();
    let leader = page.clone();
    let lease_leader = page.clone();
    Router::new()
        .route("/metrics", get(move || std::future::ready(page.metrics())))
        .route("/healthz", get(move || std::future::ready(health.health())))
        .route("/readyz", get(move || std::future::ready(ready.readiness())))
        .route("/leader", get(move || std::future::ready(leader.leadership(None))))
        .route(
            "/leader/{*lease}",
            get(move |Path(lease): Path<String>| std::future::ready(lease_leader.leadership(Some(&lease)))),
        )
}

fn response(result: ProbeResult) -> (StatusCode, String) {
    (if result.is_ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, result.text)
}

impl Page {
    /// Answers `/metrics` in Prometheus's text format.
    fn metrics(&self) -> impl IntoResponse + use<> {
        let mut text = Vec::new();
        match TextEncoder::new().encode(&self.registry.gather(), &mut text) {
            Ok(()) => (StatusCode::OK, [(CONTENT_TYPE, TEXT_FORMAT)], text),
            Err(error) => {
                let message = format!("the metrics cannot be written: {error}\n").into_bytes();
                (StatusCode::INTERNAL_SERVER_ERROR, [(CONTENT_TYPE, TEXT_FORMAT)], message)
            }
        }
    }

    /// Answers `/healthz` with the problems of this process.
    fn health(&self) -> (StatusCode, String) {
        // A failed reload of the crontab is reported, but does not fail the probe: a restart would fail on
        // the same file, and end the jobs that still run.
        let has_failed =
            self.reload_failed.get().is_some_and(|has_failed| has_failed.load(Ordering::Relaxed));
        let reload = if has_failed { "the crontab was not reloaded; the earlier jobs go on\n" } else { "" };
        let is_leading = !self.positions.held_leases(None).is_empty();
        response(self.positions.vitals.health(is_leading, reload))
    }

    /// Answers `/leader` with whether this process leads the lease `name`, or any lease if `name` is `None`.
    /// This is for load balancers that route requests to the leader. The answer is based on the clock, so a
    /// process that was paused for too long returns 503 when it resumes.
    fn leadership(&self, name: Option<&str>) -> (StatusCode, String) {
        let mut text = String::new();
        for (lease, fence) in self.positions.held_leases(name) {
            let _ = writeln!(text, "leads {lease} under fence {fence}");
        }
        if text.is_empty() {
            return (StatusCode::SERVICE_UNAVAILABLE, "does not lead\n".to_owned());
        }
        (StatusCode::OK, text)
    }

    /// Answers `/readyz` with whether this process accepts requests. A replica that waits for its lease is
    /// ready too; its role is shown only for information.
    fn readiness(&self) -> (StatusCode, String) {
        let mut result = self.positions.vitals.readiness(&self.ready);
        if result.is_ok {
            for position in self.positions.snapshot() {
                let [lease, _] = &position.labels;
                let role = if position.is_leader() { "leads" } else { "waits for" };
                let _ = writeln!(result.text, "{role} {}", lease.value);
            }
        }
        response(result)
    }
}
