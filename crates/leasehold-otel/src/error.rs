//! Telemetry errors. No message contains an endpoint or a header, because both may contain a secret.

use std::{io, net::SocketAddr, time::Duration};

/// Telemetry was not set up. Nothing was started.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum SetupError {
    /// A variable or an option has an unsupported value.
    #[error("{name} is `{value}`; supported values are {known}")]
    Unknown {
        /// The variable or option.
        name: &'static str,
        /// The value.
        value: String,
        /// The supported values.
        known: &'static str,
    },
    /// The address of a collector is not a URL. It is not shown, because it may contain a secret.
    #[error(
        "{name} is not the address of a collector: it must begin with http:// or https:// and name a host, or be HOST:PORT for gRPC"
    )]
    Endpoint {
        /// The variable or option.
        name: &'static str,
    },
    /// The exporter refused its settings.
    #[error("{signal} cannot be exported: {reason}")]
    Exporter {
        /// `traces` or `metrics`.
        signal: &'static str,
        /// The exporter's message.
        reason: String,
    },
    /// The address for Prometheus cannot be used.
    #[error(
        "metrics cannot be served at {address}: {source}; choose another address, or port 0 for any free one"
    )]
    Bind {
        /// The address.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// No thread could be started.
    #[error("the telemetry thread could not be started: {0}")]
    Thread(#[source] io::Error),
}

leasehold_core::debug_as_message!(SetupError);

/// [`Telemetry::install`](crate::Telemetry::install) found another subscriber, and changed nothing.
#[derive(thiserror::Error)]
#[error("this process already has a `tracing` subscriber; add `telemetry.layer()` to it instead")]
pub struct InstallError;

leasehold_core::debug_as_message!(InstallError);

/// Buffered telemetry could not be flushed to the collector. Leases are not affected.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Undelivered {
    /// The telemetry was not delivered in time: the flush timed out.
    #[error("the collector did not accept the last {signal} within {within:?}")]
    InTime {
        /// `traces` or `metrics`.
        signal: &'static str,
        /// The timeout.
        within: Duration,
    },
    /// The collector could not be reached, or rejected the export.
    #[error("the last {signal} were not delivered: {reason}")]
    Failed {
        /// `traces` or `metrics`.
        signal: &'static str,
        /// The exporter's message.
        reason: String,
    },
}

leasehold_core::debug_as_message!(Undelivered);
