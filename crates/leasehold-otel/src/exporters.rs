//! OTLP exporters for gRPC and HTTP.
//!
//! They run on this crate's own runtime, because the application's may be busy, single-threaded or shutting
//! down.

mod delivery;
mod http;

pub(crate) use delivery::{Delivery, TrackedExporter};

use crate::{
    Protocol, SetupError,
    environment::{Route, Signal, percent_decode},
};
use axum::http::{HeaderName, HeaderValue};
use leasehold_core::driver::address::Tls;
use leasehold_net::TlsClient;
use opentelemetry_otlp::{
    ExporterBuildError, MetricExporter, SpanExporter, WithExportConfig, WithHttpConfig, WithTonicConfig,
    tonic_types::{
        metadata::MetadataMap,
        transport::{Certificate, ClientTlsConfig, Identity},
    },
};
use std::collections::HashMap;
use tokio::runtime::Handle;

/// Builds an exporter. The builders of the two signals have the same methods, but no common type.
macro_rules! exporter {
    ($builder:expr, $signal:expr, $route:expr, $runtime:expr) => {{
        let Route { protocol, endpoint, headers, timeout, tls } = $route;
        let mut tls_client = TlsClient::default();
        tls_client.files = tls.clone().unwrap_or_default();
        // Only HTTP uses this TLS configuration. It is built for gRPC too, in order to reject an invalid
        // certificate with a helpful error.
        let tls_config = tls_client.config().map_err(|reason| exporter_error($signal, &reason))?;

        let result = match protocol {
            Protocol::Grpc => {
                let mut builder = $builder
                    .with_tonic()
                    .with_endpoint(endpoint)
                    .with_timeout(*timeout)
                    .with_metadata(metadata(headers));
                if let Some(tls) = tls {
                    builder = builder.with_tls_config(grpc_tls_config(tls));
                }
                builder.build()
            }
            Protocol::Http => $builder
                .with_http()
                .with_protocol(opentelemetry_otlp::Protocol::HttpBinary)
                .with_endpoint(endpoint)
                .with_timeout(*timeout)
                .with_headers(headers.clone())
                .with_http_client(http::client($signal, tls_config, *timeout, $runtime))
                .build(),
        };
        result.map_err(|error| redact_build_error($signal, &error))
    }};
}

/// Creates an exporter of spans. Call it within the runtime that will run it.
pub(crate) fn spans(route: &Route, runtime: &Handle) -> Result<SpanExporter, SetupError> {
    exporter!(SpanExporter::builder(), Signal::Traces, route, runtime)
}

/// Creates an exporter of metrics. Call it within the runtime that will run it.
pub(crate) fn metrics(route: &Route, runtime: &Handle) -> Result<MetricExporter, SetupError> {
    exporter!(MetricExporter::builder(), Signal::Metrics, route, runtime)
}

/// Converts headers to gRPC metadata. Like the HTTP exporter, it percent-decodes the values and skips invalid
/// headers.
fn metadata(headers: &HashMap<String, String>) -> MetadataMap {
    let valid_headers = headers.iter().filter_map(|(name, value)| {
        Some((
            name.parse::<HeaderName>().ok()?,
            HeaderValue::from_bytes(percent_decode(value).as_bytes()).ok()?,
        ))
    });
    MetadataMap::from_headers(valid_headers.collect())
}

/// Builds tonic's TLS configuration. A custom CA replaces the default roots.
fn grpc_tls_config(tls: &Tls) -> ClientTlsConfig {
    let config = match &tls.ca {
        Some(ca) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&*ca.reveal())),
        None => ClientTlsConfig::new().with_enabled_roots(),
    };
    match &tls.client {
        Some((certificate, key)) => {
            config.identity(Identity::from_pem(&*certificate.reveal(), &*key.reveal()))
        }
        None => config,
    }
}

/// Converts the error of a builder. The exporter's messages quote the endpoint, which may contain a secret,
/// so only the kind of error is reported.
fn redact_build_error(signal: Signal, error: &ExporterBuildError) -> SetupError {
    let reason = match error {
        ExporterBuildError::InvalidConfiguration(_) => {
            "its endpoint, headers or compression setting is invalid"
        }
        _ => "its client could not be set up",
    };
    exporter_error(signal, &reason)
}

fn exporter_error(signal: Signal, reason: &dyn std::fmt::Display) -> SetupError {
    SetupError::Exporter { signal: signal.name(), reason: reason.to_string() }
}
