//! Reads `LEASEHOLD_KEEP_LEADER_CHANGES`, and the standard `OTEL_*` environment variables that the SDK
//! ignores or misreads. An empty variable counts as unset.
//!
//! Most OTLP settings have a variable for each signal, such as `OTEL_EXPORTER_OTLP_TRACES_TIMEOUT`, which
//! overrides the general one, `OTEL_EXPORTER_OTLP_TIMEOUT`.
//!
//! As the OpenTelemetry specification requires, enum values are case-insensitive, and an unknown value is
//! ignored with a warning.

use crate::{Protocol, SetupError};
use axum::http::Uri;
use leasehold_core::{
    driver::address::{Tls, decode},
    internal::name::masked,
};
use opentelemetry_sdk::trace::Sampler;
use std::{
    collections::HashMap,
    fmt,
    net::{SocketAddr, ToSocketAddrs},
    time::Duration,
};

/// The default port of OTLP over gRPC.
const GRPC_PORT: u16 = 4317;
/// The default port of OTLP over HTTP.
const HTTP_PORT: u16 = 4318;
/// The default port at which metrics are served to Prometheus.
const PROMETHEUS_PORT: u16 = 9464;
/// The default time limit of one export.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// Stands in for "no timeout", because the exporters need a finite one. It is about 24 days.
const UNLIMITED_TIMEOUT: Duration = Duration::from_millis(i32::MAX as u64);
/// The default of the ratio samplers, which keeps all traces.
const DEFAULT_SAMPLING_RATIO: f64 = 1.0;

/// A source of environment variables.
pub(crate) struct Environment {
    /// Returns the value of a variable. Tests substitute their own function.
    lookup: fn(&str) -> Option<String>,
}

/// A kind of telemetry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Signal {
    Traces,
    Metrics,
}

impl Signal {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Traces => "traces",
            Self::Metrics => "metrics",
        }
    }
}

/// Where and how a signal is exported. `Debug` does not show the endpoint or the headers.
#[derive(Clone)]
pub(crate) struct Route {
    pub(crate) protocol: Protocol,
    pub(crate) endpoint: String,
    /// The headers, whose values are still percent-encoded. They are read here because the SDK lets an empty
    /// signal-specific variable override the general one.
    pub(crate) headers: HashMap<String, String>,
    pub(crate) timeout: Duration,
    /// The certificates; `None` without encryption.
    pub(crate) tls: Option<Tls>,
}

/// The exporters that `OTEL_METRICS_EXPORTER` selects.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MetricExporters {
    /// Whether metrics are sent to a collector.
    pub(crate) otlp: bool,
    /// The address at which metrics are served to Prometheus, if they are.
    pub(crate) prometheus: Option<SocketAddr>,
}

/// The address of a collector as the user gave it. It may still lack the scheme or the signal's path.
struct Endpoint {
    /// The setting that the address came from. Errors show this, because the address may contain a secret.
    source: &'static str,
    text: String,
    uri: Uri,
    /// Whether the address was given for one signal only.
    is_signal_specific: bool,
}

/// The names of the two variables of an OTLP setting.
#[derive(Clone, Copy)]
struct Variables {
    specific: &'static str,
    general: &'static str,
}

impl Variables {
    const fn by_precedence(self) -> [&'static str; 2] {
        [self.specific, self.general]
    }
}

/// Expands to the [`Variables`] with this suffix. It is a macro because errors need `'static` names.
macro_rules! variables {
    ($signal:expr, $suffix:literal) => {{
        let specific = match $signal {
            Signal::Traces => concat!("OTEL_EXPORTER_OTLP_TRACES_", $suffix),
            Signal::Metrics => concat!("OTEL_EXPORTER_OTLP_METRICS_", $suffix),
        };
        Variables { specific, general: concat!("OTEL_EXPORTER_OTLP_", $suffix) }
    }};
}

/// Warnings about ignored values. They are collected and logged later, because no `tracing` subscriber is
/// installed yet when the environment is read.
pub(crate) type Warnings = Vec<String>;

impl Environment {
    const fn new(lookup: fn(&str) -> Option<String>) -> Self {
        Self { lookup }
    }

    pub(crate) const fn of_process() -> Self {
        Self::new(|name| std::env::var(name).ok())
    }

    /// Returns the trimmed value of a variable, or `None` if it is unset or empty.
    fn get(&self, name: &str) -> Option<String> {
        (self.lookup)(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
    }

    /// Returns the name and value of the first of these variables that is set.
    fn first_set(&self, variables: Variables) -> Option<(&'static str, String)> {
        variables.by_precedence().into_iter().find_map(|name| Some((name, self.get(name)?)))
    }

    /// Whether `OTEL_SDK_DISABLED` turns the built-in exporters off.
    pub(crate) fn is_disabled(&self) -> bool {
        self.get("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns the resource attributes. `OTEL_SERVICE_NAME` overrides a `service.name` in
    /// `OTEL_RESOURCE_ATTRIBUTES`.
    pub(crate) fn attributes(&self) -> HashMap<String, String> {
        let list = self.get("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
        let mut attributes: HashMap<_, _> =
            parse_pairs(&list).map(|(key, value)| (percent_decode(key), percent_decode(value))).collect();
        if let Some(name) = self.get("OTEL_SERVICE_NAME") {
            attributes.insert("service.name".to_owned(), name);
        }
        attributes
    }

    /// Returns the headers of a signal's requests, still percent-encoded. Skips those with an empty value.
    fn headers(&self, signal: Signal) -> HashMap<String, String> {
        let (_, list) = self.first_set(variables!(signal, "HEADERS")).unwrap_or_default();
        let headers = parse_pairs(&list).filter(|(_, value)| !value.is_empty());
        headers.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Reads a comma-separated list of enum values. Returns those that are `supported`, and warns of the
    /// others.
    fn enum_list(
        &self,
        name: &str,
        supported: &[&'static str],
        warnings: &mut Warnings,
    ) -> Vec<&'static str> {
        let list = self.get(name).unwrap_or_default();
        let mut choices = Vec::new();
        for value in list.split(',').map(str::trim).filter(|value| !value.is_empty()) {
            match supported.iter().find(|choice| choice.eq_ignore_ascii_case(value)) {
                Some(choice) => choices.push(*choice),
                None => {
                    let value = masked(value);
                    let supported = supported.join(", ");
                    warnings
                        .push(format!("`{value}` in {name} is ignored; supported values are {supported}"));
                }
            }
        }
        choices
    }

    /// Reads a single enum value. Falls back to the general variable if the signal-specific one has no
    /// supported value.
    fn enum_value(
        &self,
        variables: Variables,
        supported: &[&'static str],
        warnings: &mut Warnings,
    ) -> Option<&'static str> {
        variables
            .by_precedence()
            .into_iter()
            .find_map(|name| self.enum_list(name, supported, warnings).first().copied())
    }

    /// Whether spans are sent to a collector.
    pub(crate) fn exports_traces(&self, warnings: &mut Warnings) -> bool {
        let exporters = self.enum_list("OTEL_TRACES_EXPORTER", &["otlp", "none"], warnings);
        exporters.is_empty() || exporters.contains(&"otlp")
    }

    /// Returns the names of the global propagators. Baggage may hold private data, so it is passed on only on request.
    pub(crate) fn propagators(&self, warnings: &mut Warnings) -> Vec<&'static str> {
        let names = self.enum_list("OTEL_PROPAGATORS", &["tracecontext", "baggage", "none"], warnings);
        if names.is_empty() { vec!["tracecontext"] } else { names }
    }

    /// Returns the selected metric exporters. The default is OTLP alone.
    pub(crate) fn metric_exporters(&self, warnings: &mut Warnings) -> Result<MetricExporters, SetupError> {
        let exporters = self.enum_list("OTEL_METRICS_EXPORTER", &["otlp", "prometheus", "none"], warnings);
        let otlp = exporters.is_empty() || exporters.contains(&"otlp");
        let prometheus =
            if exporters.contains(&"prometheus") { Some(self.prometheus_address()?) } else { None };
        Ok(MetricExporters { otlp, prometheus })
    }

    /// Returns the sampler that the environment selects. The SDK would silently ignore an invalid value.
    pub(crate) fn sampler(&self, warnings: &mut Warnings) -> Sampler {
        const SAMPLERS: [&str; 6] = [
            "always_on",
            "always_off",
            "traceidratio",
            "parentbased_always_on",
            "parentbased_always_off",
            "parentbased_traceidratio",
        ];
        let name = self
            .enum_list("OTEL_TRACES_SAMPLER", &SAMPLERS, warnings)
            .first()
            .copied()
            .unwrap_or("parentbased_always_on");

        let root = match name.trim_start_matches("parentbased_") {
            "always_off" => Sampler::AlwaysOff,
            "traceidratio" => Sampler::TraceIdRatioBased(self.sampling_ratio(warnings)),
            _ => Sampler::AlwaysOn,
        };
        if name.starts_with("parentbased_") { Sampler::ParentBased(Box::new(root)) } else { root }
    }

    /// Returns the share of traces that a ratio sampler keeps.
    fn sampling_ratio(&self, warnings: &mut Warnings) -> f64 {
        let Some(text) = self.get("OTEL_TRACES_SAMPLER_ARG") else { return DEFAULT_SAMPLING_RATIO };
        if let Ok(ratio) = text.parse::<f64>()
            && (0.0..=1.0).contains(&ratio)
        {
            return ratio;
        }
        warnings.push(format!(
            "`{}` in OTEL_TRACES_SAMPLER_ARG is ignored; it must be a number from 0 to 1",
            masked(&text)
        ));
        DEFAULT_SAMPLING_RATIO
    }

    /// Whether the traces of leader changes are to be kept, whatever the sampler decides.
    pub(crate) fn keeps_leader_changes(&self, warnings: &mut Warnings) -> bool {
        let choices = self.enum_list("LEASEHOLD_KEEP_LEADER_CHANGES", &["true", "false", "1", "0"], warnings);
        matches!(choices.first(), Some(&("true" | "1")))
    }

    /// Warns if compression is requested. This crate enables no compression feature of `opentelemetry-otlp`,
    /// so the setting works only if another crate in the build does.
    pub(crate) fn warn_of_compression(&self, signal: Signal, warnings: &mut Warnings) {
        if let Some((name, value)) = self.first_set(variables!(signal, "COMPRESSION"))
            && !value.eq_ignore_ascii_case("none")
        {
            warnings.push(format!(
                "`{}` in {name} is ignored, unless this build has added that feature to opentelemetry-otlp",
                masked(&value)
            ));
        }
    }

    /// Whether a variable names the collector of a signal.
    pub(crate) fn has_endpoint(&self, signal: Signal) -> bool {
        self.first_set(variables!(signal, "ENDPOINT")).is_some()
    }

    /// Resolves the address at which metrics are served to Prometheus.
    fn prometheus_address(&self) -> Result<SocketAddr, SetupError> {
        const HOST_VARIABLE: &str = "OTEL_EXPORTER_PROMETHEUS_HOST";
        const PORT_VARIABLE: &str = "OTEL_EXPORTER_PROMETHEUS_PORT";
        let invalid = |name, value, known| SetupError::Unknown { name, value, known };

        let port = match self.get(PORT_VARIABLE) {
            Some(text) => text.parse::<u16>().map_err(|_| invalid(PORT_VARIABLE, text, "0 to 65535"))?,
            None => PROMETHEUS_PORT,
        };
        let host = self.get(HOST_VARIABLE).unwrap_or_else(|| "localhost".to_owned());
        let address = (host.as_str(), port).to_socket_addrs().ok().and_then(|mut addresses| addresses.next());
        address.ok_or_else(|| invalid(HOST_VARIABLE, host, "addresses and names of this host"))
    }

    /// Returns where and how a signal is exported. The two overrides take precedence over the environment.
    pub(crate) fn route(
        &self,
        signal: Signal,
        endpoint_override: Option<&str>,
        protocol_override: Option<Protocol>,
        warnings: &mut Warnings,
    ) -> Result<Route, SetupError> {
        let endpoint = self.endpoint(signal, endpoint_override)?;
        let protocol =
            protocol_override.unwrap_or_else(|| self.protocol(signal, endpoint.as_ref(), warnings));
        let url = match endpoint {
            Some(endpoint) => self.complete_url(signal, protocol, endpoint, warnings)?,
            None => default_url(signal, protocol),
        };
        let tls = if is_https(&url) { Some(self.tls(signal)?) } else { None };
        let timeout = self.timeout(signal);
        Ok(Route { protocol, endpoint: url, headers: self.headers(signal), timeout, tls })
    }

    /// Parses the collector's address. Returns `None` if none is configured.
    fn endpoint(
        &self,
        signal: Signal,
        endpoint_override: Option<&str>,
    ) -> Result<Option<Endpoint>, SetupError> {
        let variables = variables!(signal, "ENDPOINT");
        let setting = match endpoint_override {
            Some(text) => Some(("the endpoint", text.to_owned())),
            None => self.first_set(variables),
        };
        let Some((source, text)) = setting else { return Ok(None) };
        let uri = text.parse::<Uri>().map_err(|_| SetupError::Endpoint { name: source })?;
        Ok(Some(Endpoint { source, text, uri, is_signal_specific: source == variables.specific }))
    }

    /// Returns the configured protocol. If there is none, it is inferred from the endpoint's port.
    fn protocol(&self, signal: Signal, endpoint: Option<&Endpoint>, warnings: &mut Warnings) -> Protocol {
        let port = endpoint.and_then(|endpoint| endpoint.uri.port_u16());
        match self.enum_value(variables!(signal, "PROTOCOL"), &["grpc", "http/protobuf"], warnings) {
            Some("grpc") => Protocol::Grpc,
            None if port == Some(GRPC_PORT) => Protocol::Grpc,
            _ => Protocol::Http,
        }
    }

    /// Validates an endpoint, and adds the scheme or the signal's path where it is needed.
    fn complete_url(
        &self,
        signal: Signal,
        protocol: Protocol,
        endpoint: Endpoint,
        warnings: &mut Warnings,
    ) -> Result<String, SetupError> {
        let Endpoint { source, text, uri, is_signal_specific } = endpoint;

        // Only gRPC accepts a bare `HOST:PORT`. It then uses TLS unless that is turned off.
        let is_bare_host = uri.scheme().is_none() && uri.host().is_some() && !text.contains('@');
        if protocol == Protocol::Grpc && is_bare_host {
            let insecure = self.enum_value(variables!(signal, "INSECURE"), &["true", "false"], warnings);
            let scheme = if insecure == Some("true") { "http" } else { "https" };
            return Ok(format!("{scheme}://{text}"));
        }

        let is_http_url = matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some();
        if !is_http_url {
            return Err(SetupError::Endpoint { name: source });
        }

        // By the specification, a general HTTP endpoint is a base URL, and a signal-specific one is complete.
        if protocol == Protocol::Http && !is_signal_specific {
            return Ok(format!("{}/v1/{}", text.trim_end_matches('/'), signal.name()));
        }
        Ok(text)
    }

    /// Returns the time limit of one export. The variable is in milliseconds, and zero means no limit. An
    /// invalid value falls back to the default.
    fn timeout(&self, signal: Signal) -> Duration {
        let Some((_, text)) = self.first_set(variables!(signal, "TIMEOUT")) else { return DEFAULT_TIMEOUT };
        match text.parse::<u64>() {
            Ok(0) => UNLIMITED_TIMEOUT,
            Ok(millis) => Duration::from_millis(millis),
            Err(_) => DEFAULT_TIMEOUT,
        }
    }

    /// Reads the certificate files that the environment names.
    fn tls(&self, signal: Signal) -> Result<Tls, SetupError> {
        // An unset file needs a variable name too, so that an error can say which one is missing.
        let name_and_path = |variables: Variables| match self.first_set(variables) {
            Some((name, path)) => (name, Some(path)),
            None => (variables.general, None),
        };
        let files = [
            name_and_path(variables!(signal, "CERTIFICATE")),
            name_and_path(variables!(signal, "CLIENT_CERTIFICATE")),
            name_and_path(variables!(signal, "CLIENT_KEY")),
        ];
        Tls::in_files(files)
            .map_err(|error| SetupError::Exporter { signal: signal.name(), reason: error.to_string() })
    }
}

/// Returns the URL of a collector on this host.
fn default_url(signal: Signal, protocol: Protocol) -> String {
    match protocol {
        Protocol::Grpc => format!("http://localhost:{GRPC_PORT}"),
        Protocol::Http => format!("http://localhost:{HTTP_PORT}/v1/{}", signal.name()),
    }
}

fn is_https(url: &str) -> bool {
    url.split_once("://").is_some_and(|(scheme, _)| scheme.eq_ignore_ascii_case("https"))
}

/// Parses the items of a list like `a=1, b=2`. Skips those without `=`.
fn parse_pairs(list: &str) -> impl Iterator<Item = (&str, &str)> {
    list.split(',').filter_map(|pair| pair.split_once('=')).map(|(key, value)| (key.trim(), value.trim()))
}

/// Percent-decodes `text`, or returns it unchanged if its encoding is invalid.
pub(crate) fn percent_decode(text: &str) -> String {
    decode(text).unwrap_or_else(|_| text.to_owned())
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Environment")
    }
}

impl fmt::Debug for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Route({:?})", self.protocol)
    }
}

#[cfg(test)]
mod tests;
