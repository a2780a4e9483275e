//! Starts a replica's telemetry, health probes and log. They come before the node, so that they cover its
//! startup.

use crate::readiness::Probe;
#[cfg(feature = "telemetry")]
use leasehold_otel::{Setup, Telemetry};
use leasehold_runtime::BoxError;
use std::sync::Arc;

/// The parts that [`Replica::from_env`](crate::Replica::from_env) starts before it connects to the store.
pub(super) struct Startup {
    /// The state that `/readyz` reports.
    pub(super) probe: Arc<Probe>,
    #[cfg(feature = "telemetry")]
    pub(super) telemetry: Telemetry,
}

#[cfg(not(feature = "telemetry"))]
impl Startup {
    #[allow(clippy::unnecessary_wraps, reason = "it can fail with the feature `telemetry`")]
    pub(super) fn new(_service: &str) -> Result<Self, BoxError> {
        Ok(Self { probe: Arc::default() })
    }
}

#[cfg(feature = "telemetry")]
impl Startup {
    /// Starts telemetry, and installs the default `tracing` subscriber unless the process already has one.
    pub(super) fn new(service: &str) -> Result<Self, BoxError> {
        Self::with_subscriber(service, |telemetry| {
            if telemetry.install().is_err() && telemetry.tracer().is_some() {
                let remedy = "install it in `Replica::from_env_with_subscriber`, or use `Replica::from_env_with_telemetry`";
                tracing::warn!(target: crate::TARGET, remedy, "no spans are exported, because this process already has a `tracing` subscriber");
            }
            Ok::<_, BoxError>(())
        })
    }

    /// Uses telemetry that the application has started, and adds the replica's readiness check to it.
    pub(super) fn with_telemetry(telemetry: Telemetry) -> Self {
        let probe = Arc::new(Probe { user_check: Some(telemetry.user_ready_check()), ..Probe::default() });
        let shared_probe = probe.clone();
        telemetry.require_ready(move || shared_probe.is_ready());
        Self { probe, telemetry }
    }

    /// Starts telemetry, and lets `install` set the subscriber.
    pub(super) fn with_subscriber<E: Into<BoxError>>(
        service: &str,
        install: impl FnOnce(&Telemetry) -> Result<(), E>,
    ) -> Result<Self, BoxError> {
        let probe = Arc::<Probe>::default();
        let shared_probe = probe.clone();
        let setup = Setup::from_env(service)?.without_default_collector();
        let telemetry = setup.ready(move || shared_probe.is_ready()).start()?;
        install(&telemetry).map_err(Into::into)?;
        if let Some(address) = telemetry.metrics_address() {
            tracing::info!(target: crate::TARGET, %address, "serving metrics and probes");
        }
        Ok(Self { probe, telemetry })
    }
}
