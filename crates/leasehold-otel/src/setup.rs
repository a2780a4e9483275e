//! [`Setup`], the builder of [`Telemetry`].

use crate::{
    Telemetry,
    catalogue::SCOPE,
    environment::{Environment, Route, Signal, Warnings},
    error::SetupError,
};
use leasehold_core::{BootClock, Clock};
use leasehold_runtime::ReplicaId;
use opentelemetry::{
    KeyValue,
    metrics::{Meter, MeterProvider},
};
use opentelemetry_sdk::{Resource, resource::TelemetryResourceDetector, trace::ShouldSample};
use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};
use tracing::level_filters::LevelFilter;

/// The default of [`Setup::lease_names`].
const DEFAULT_MAX_LEASE_LABELS: usize = 200;

/// The protocol of a collector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// OTLP over gRPC, usually on port 4317.
    Grpc,
    /// OTLP over HTTP, in protobuf, usually on port 4318.
    Http,
}

/// A builder for [`Telemetry`], created by [`Telemetry::builder`] or [`Setup::from_env`].
///
/// ```no_run
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let telemetry = leasehold::telemetry::Telemetry::builder("my-service")
///     .otlp("http://collector.example:4318")
///     .prometheus("127.0.0.1:9464".parse()?)
///     .start()?;
/// # Ok(()) }
/// ```
///
/// The remaining settings come from the environment: `OTEL_RESOURCE_ATTRIBUTES`, `OTEL_TRACES_SAMPLER` and
/// its argument, `OTEL_EXPORTER_OTLP_HEADERS`, `OTEL_METRIC_EXPORT_INTERVAL`, `OTEL_BSP_…` and the limits of
/// spans.
#[must_use = "telemetry begins with `start`"]
pub struct Setup {
    pub(crate) service: String,
    pub(crate) attributes: Vec<KeyValue>,
    /// Whether `OTEL_SDK_DISABLED` turns the built-in exporters off.
    pub(crate) disabled: bool,
    /// Whether traces are sent to a collector.
    pub(crate) traces: bool,
    /// Whether metrics are sent to a collector.
    pub(crate) metrics: bool,
    pub(crate) endpoint: Option<String>,
    pub(crate) protocol: Option<Protocol>,
    pub(crate) prometheus: Option<SocketAddr>,
    pub(crate) export_interval: Option<Duration>,
    pub(crate) max_lease_labels: usize,
    pub(crate) level: LevelFilter,
    pub(crate) sampler: Option<Box<dyn ShouldSample>>,
    pub(crate) keeps_leader_changes: bool,
    pub(crate) has_external_traces: bool,
    pub(crate) external_meter: Option<Meter>,
    pub(crate) clock: Arc<dyn Clock>,
    /// The check behind `/readyz`.
    pub(crate) ready: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Warnings about ignored settings, which [`Telemetry::observe`] logs later.
    pub(crate) warnings: Warnings,
}

impl Setup {
    /// Creates settings that export nothing.
    pub(crate) fn new(service: &str) -> Self {
        Self {
            service: service.to_owned(),
            attributes: Vec::new(),
            disabled: Environment::of_process().is_disabled(),
            traces: false,
            metrics: false,
            endpoint: None,
            protocol: None,
            prometheus: None,
            export_interval: None,
            max_lease_labels: DEFAULT_MAX_LEASE_LABELS,
            level: LevelFilter::INFO,
            sampler: None,
            keeps_leader_changes: false,
            has_external_traces: false,
            external_meter: None,
            clock: Arc::new(BootClock),
            ready: Arc::new(|| true),
            warnings: Warnings::new(),
        }
    }

    /// Reads the settings from the `OTEL_*` environment variables. By default, traces and metrics are sent to
    /// a collector on this host.
    ///
    /// `service` is the service name, unless the environment sets one. An unsupported exporter or protocol
    /// is ignored, with a warning when the first node is [observed](Telemetry::observe).
    ///
    /// # Errors
    /// [`SetupError::Unknown`] for an invalid host or port for Prometheus.
    pub fn from_env(service: &str) -> Result<Self, SetupError> {
        let environment = Environment::of_process();
        let mut setup = Self::new(service);
        setup.traces = environment.exports_traces(&mut setup.warnings);
        let exporters = environment.metric_exporters(&mut setup.warnings)?;
        setup.metrics = exporters.otlp;
        setup.prometheus = exporters.prometheus;
        Ok(setup)
    }

    /// Exports only the signals whose endpoint is set in the environment. The `leasehold` command uses this.
    #[doc(hidden)]
    pub fn without_default_collector(mut self) -> Self {
        self.traces &= Environment::of_process().has_endpoint(Signal::Traces);
        self.metrics &= Environment::of_process().has_endpoint(Signal::Metrics);
        self
    }

    /// Sends traces and metrics to the collector at this address, `http://…` or `https://…`. With HTTP, they
    /// go to `/v1/traces` and `/v1/metrics` below it.
    pub fn otlp(mut self, endpoint: impl Into<String>) -> Self {
        self.traces = true;
        self.metrics = true;
        self.endpoint(endpoint)
    }

    /// Sets the address of the collector. Unlike [`otlp`](Self::otlp), this does not enable any export.
    pub fn endpoint(mut self, endpoint: impl Into<String>) -> Self {
        self.endpoint = Some(endpoint.into());
        self
    }

    /// Sets the protocol of the collector. Default: `OTEL_EXPORTER_OTLP_PROTOCOL`, or else gRPC on port 4317
    /// and HTTP on other ports.
    pub const fn protocol(mut self, protocol: Protocol) -> Self {
        self.protocol = Some(protocol);
        self
    }

    /// Starts an HTTP server at `address`, with these paths:
    ///
    /// * `/metrics` serves the metrics for Prometheus.
    /// * `/healthz` and `/readyz` are the liveness and readiness probes.
    /// * `/leader` returns 200 while this process leads any lease, and `/leader/LEASE` while it leads that
    ///   one. Otherwise they return 503.
    ///
    /// With port 0, the system chooses a free port, which [`Telemetry::metrics_address`] returns. With
    /// `OTEL_SDK_DISABLED=true`, `/metrics` is empty, but the probes still work.
    pub const fn prometheus(mut self, address: SocketAddr) -> Self {
        self.prometheus = Some(address);
        self
    }

    /// Sets the readiness check behind `/readyz`. By default, the process is ready.
    ///
    /// The process is never ready once [`Telemetry::run`] begins to stop. Readiness does not depend on
    /// leadership, because a waiting replica can serve requests too.
    ///
    /// Until `/readyz` has first answered 200, it also waits for each election and group that keeps warm to
    /// [warm up](leasehold_runtime::Election::warmed_up). So let `ready` return `false` until you have started those.
    /// A `Replica` of `leasehold::service` does that for you, from the moment at which it gets this telemetry, and
    /// waits for the warm-ups even if `/readyz` has answered 200 before.
    pub fn ready(mut self, ready: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        self.ready = Arc::new(ready);
        self
    }

    /// Adds an attribute to the resource, such as `deployment.environment.name`.
    pub fn attribute(mut self, key: &'static str, value: impl Into<String>) -> Self {
        self.attributes.push(KeyValue::new(key, value.into()));
        self
    }

    /// Sets how often metrics are sent. Default: `OTEL_METRIC_EXPORT_INTERVAL`, or else every minute.
    pub const fn every(mut self, interval: Duration) -> Self {
        self.export_interval = Some(interval);
        self
    }

    /// Limits the number of lease names that get their own metric label. Labels are assigned in order of
    /// first use. Further leases share the label `other`, and have no gauges. Default: 200. A limit of 0
    /// removes lease names from metrics.
    pub const fn lease_names(mut self, at_most: usize) -> Self {
        self.max_lease_labels = at_most;
        self
    }

    /// Sets the lowest level of spans and events that are exported as traces. Default: info. Debug adds a
    /// span for each renewal.
    pub const fn level(mut self, level: LevelFilter) -> Self {
        self.level = level;
        self
    }

    /// Selects the traces to keep. Default: `OTEL_TRACES_SAMPLER`, or else `parentbased_always_on`.
    pub fn sampler(mut self, sampler: impl ShouldSample + 'static) -> Self {
        self.sampler = Some(Box::new(sampler));
        self
    }

    /// Wraps the sampler in [`KeepLeaderChanges`](crate::KeepLeaderChanges), as
    /// `LEASEHOLD_KEEP_LEADER_CHANGES=true` does. Default: changes of leader are sampled like all traces.
    pub const fn keep_leader_changes(mut self) -> Self {
        self.keeps_leader_changes = true;
        self
    }

    /// Leaves the export of spans to the tracing-opentelemetry 0.34 layer in your own subscriber.
    ///
    /// Nodes still propagate trace context between processes. The collector, level and sampler of this
    /// builder no longer apply to spans.
    ///
    /// Give that layer a filter with `leasehold=info,ractor=off`, and its provider a
    /// [`Processor`](crate::Processor). Shut the provider down after the node.
    pub const fn external_traces(mut self) -> Self {
        self.has_external_traces = true;
        self
    }

    /// Records all metrics with `provider`, and disables the built-in metric exporters.
    /// [`prometheus`](Self::prometheus) then serves the probes, and an empty `/metrics`. Shut the provider
    /// down after the node.
    pub fn external_metrics(mut self, provider: &(impl MeterProvider + ?Sized)) -> Self {
        self.external_meter = Some(provider.meter(SCOPE));
        self
    }

    /// Sets the clock against which lease deadlines are checked. It must be the clock that the nodes use.
    /// Default: the boot clock, as for nodes.
    pub fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock = clock;
        self
    }

    /// Starts telemetry. If there is nothing to export or serve, this starts no threads.
    ///
    /// # OpenTelemetry's globals
    ///
    /// So that your own metrics and traces are exported too, this sets each of these that you have not set:
    ///
    /// | global | is set to | if |
    /// |---|---|---|
    /// | the meter provider | [`Telemetry::meter_provider`] | a built-in exporter sends or serves metrics |
    /// | the tracer provider | the provider of [`Telemetry::tracer`] | the built-in exporter sends traces |
    /// | the text map propagator | those of `OTEL_PROPAGATORS`: `tracecontext` (the default), `baggage` or `none` | traces are on or [external](Self::external_traces), even with `OTEL_SDK_DISABLED` |
    ///
    /// * A meter, instrument or tracer that you took from [`opentelemetry::global`] **before** this call stays
    ///   a no-op for good. So does one from another minor version of `opentelemetry`, which has its own globals.
    /// * A global that you set **later** replaces this one. Existing instruments and tracers keep their
    ///   provider, and so do leasehold's. Do not set one during this call, from another thread.
    /// * OpenTelemetry's no-op types count as not set. To propagate nothing, set an empty
    ///   `TextMapCompositePropagator`. To drop your own metrics or spans, set a provider without an exporter.
    /// * The globals stay set after the shutdown, and then export nothing. A second `Telemetry` of the same
    ///   process does not replace them.
    ///
    /// # Errors
    /// [`SetupError`] for an invalid setting, or if the address for Prometheus cannot be used. An unreachable
    /// collector is not an error, now or later.
    pub fn start(self) -> Result<Telemetry, SetupError> {
        Telemetry::start(self)
    }

    /// Returns where and how a signal is exported, and adds ignored values to `self.warnings`. Explicit
    /// settings override the environment.
    pub(crate) fn route(&mut self, signal: Signal) -> Result<Route, SetupError> {
        Environment::of_process().route(signal, self.endpoint.as_deref(), self.protocol, &mut self.warnings)
    }

    /// Builds the OpenTelemetry resource, which identifies this process in all its spans and metrics.
    pub(crate) fn resource(&self) -> Resource {
        let env_attributes = Environment::of_process().attributes();
        // Later attributes replace earlier ones.
        Resource::builder_empty()
            .with_detector(Box::new(TelemetryResourceDetector))
            .with_service_name(self.service.clone())
            // Distinguishes the replicas of one service.
            .with_attribute(KeyValue::new("service.instance.id", ReplicaId::generate().as_str().to_owned()))
            .with_attributes(env_attributes.into_iter().map(|(key, value)| KeyValue::new(key, value)))
            .with_attributes(self.attributes.iter().cloned())
            .build()
    }
}

impl fmt::Debug for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, traces, metrics, prometheus, .. } = self;
        f.debug_struct("Setup")
            .field("service", service)
            .field("traces", traces)
            .field("metrics", metrics)
            .field("prometheus", prometheus)
            .finish_non_exhaustive()
    }
}
