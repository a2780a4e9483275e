//! Tracks whether exports succeed. The SDK would log every failed batch; this module logs only the first
//! failure and the recovery.

use crate::environment::Signal;
use leasehold_core::internal::sync::lock;
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    metrics::{Temporality, data::ResourceMetrics, exporter::PushMetricExporter},
    trace::{SpanData, SpanExporter},
};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

/// The result of the last export of a signal. Clones share the same state.
#[derive(Debug, Clone)]
pub(crate) struct Delivery {
    signal: Signal,
    failure: Arc<Mutex<Option<String>>>,
}

impl Delivery {
    pub(crate) fn new(signal: Signal) -> Self {
        Self { signal, failure: Arc::default() }
    }

    pub(crate) const fn signal(&self) -> Signal {
        self.signal
    }

    /// Returns why the last export failed; `None` if it succeeded, or if there has been none yet.
    pub(crate) fn failure(&self) -> Option<String> {
        lock(&self.failure).clone()
    }

    /// Stores the result of an export, and logs when exports begin to fail or recover.
    fn record(&self, result: &OTelSdkResult) {
        let signal = self.signal.name();
        let failure = result.as_ref().err().map(ToString::to_string);
        let previous_failure = std::mem::replace(&mut *lock(&self.failure), failure.clone());
        match (previous_failure, failure) {
            (None, Some(reason)) => {
                tracing::warn!(signal, reason, "telemetry is not being delivered; leases are not affected");
            }
            (Some(_), None) => tracing::info!(signal, "telemetry is being delivered again"),
            _ => {}
        }
    }
}

/// An exporter that records the result of each export in a [`Delivery`].
#[derive(Debug)]
pub(crate) struct TrackedExporter<E> {
    pub(crate) exporter: E,
    pub(crate) delivery: Delivery,
}

impl<E: SpanExporter> SpanExporter for TrackedExporter<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let result = self.exporter.export(batch).await;
        self.delivery.record(&result);
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.exporter.force_flush()
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

impl<E: PushMetricExporter> PushMetricExporter for TrackedExporter<E> {
    async fn export(&self, metrics: &ResourceMetrics) -> OTelSdkResult {
        let result = self.exporter.export(metrics).await;
        self.delivery.record(&result);
        result
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.exporter.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn temporality(&self) -> Temporality {
        self.exporter.temporality()
    }
}
