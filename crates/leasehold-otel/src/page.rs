//! The HTTP endpoint for Prometheus and for health probes. It runs on this crate's runtime, so that it
//! answers even if the application's is busy.

use crate::{
    catalogue::ReloadFailed,
    error::SetupError,
    meter::Meter,
    positions::{Positions, obstacle_kind},
};
use axum::{
    Router,
    extract::Path,
    http::{StatusCode, header::CONTENT_TYPE},
    response::IntoResponse,
    routing::get,
};
use leasehold::store::{Retry, StoreErrorKind, campaign::Obstacle, sync::lock};
use prometheus::{Encoder, Registry, TEXT_FORMAT, TextEncoder};
use std::{
    fmt::Write,
    net::{SocketAddr, TcpListener},
    sync::{Arc, Mutex, atomic::Ordering},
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
    /// Knows whether the first warm-ups have ended.
    pub(crate) meter: Arc<Meter>,
    /// Whether `/readyz` has answered 200 since `ready` got its last condition.
    pub(crate) was_ready: Arc<Mutex<bool>>,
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

/// Whether a restart may remove what keeps this process from campaigning. It may for a permanent error, or
/// one of credentials or certificates, but not for an outage of the store.
fn may_clear_on_restart(obstacle: &Obstacle) -> bool {
    let Obstacle::Store(error) = obstacle else { return false };
    error.retry() == Retry::Never
        || matches!(error.kind(), StoreErrorKind::Denied | StoreErrorKind::Untrusted(_))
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

    /// Answers `/healthz` with the leases for which this process cannot campaign. The probe fails only if a
    /// restart may help and this process leads no lease, so that an outage of the store does not restart
    /// every replica.
    fn health(&self) -> (StatusCode, String) {
        let mut text = String::new();
        let mut restart_may_help = false;
        for (lease, obstacle) in self.positions.obstacles() {
            // Only the kind of the error is shown, because anyone may read this page.
            let cause = obstacle_kind(&obstacle);
            restart_may_help |= may_clear_on_restart(&obstacle);
            let _ = writeln!(text, "cannot campaign for {lease}: {cause}");
        }
        // All replicas may share this fault, so it does not fail the probe.
        for resource in self.positions.unusable_resources() {
            let _ = writeln!(text, "cannot use the resource {resource}; the log has the cause");
        }

        // A failed reload of the crontab is reported, but does not fail the probe: a restart would fail on
        // the same file, and end the jobs that still run.
        if self.reload_failed.get().is_some_and(|has_failed| has_failed.load(Ordering::Relaxed)) {
            text.push_str("the crontab was not reloaded; the earlier jobs go on\n");
        }

        if restart_may_help && self.positions.held_leases(None).is_empty() {
            return (StatusCode::SERVICE_UNAVAILABLE, text);
        }
        (StatusCode::OK, if text.is_empty() { "ok\n".to_owned() } else { text })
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
        // The lock keeps an answer that has missed a new condition from being remembered.
        let mut was_ready = lock(&self.was_ready);
        if !(self.ready)() {
            return (StatusCode::SERVICE_UNAVAILABLE, "not ready\n".to_owned());
        }
        // Only a new process waits for its warm-ups. An election that all replicas start later would otherwise
        // take them out of service together.
        if !*was_ready && !self.meter.has_warmed_up() {
            return (StatusCode::SERVICE_UNAVAILABLE, "warming up\n".to_owned());
        }
        *was_ready = true;
        drop(was_ready);

        let mut text = "ready\n".to_owned();
        for position in self.positions.snapshot() {
            let [lease, _] = &position.labels;
            let role = if position.is_leader() { "leads" } else { "waits for" };
            let _ = writeln!(text, "{role} {}", lease.value);
        }
        (StatusCode::OK, text)
    }
}
