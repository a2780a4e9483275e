//! Traces and metrics of leasehold: OTLP and Prometheus, set up in one call.
//!
//! The library `leasehold` uses `tracing`, and reports events and measurements, but depends on no telemetry
//! crate and has no exporter. This crate exports all of that, according to the standard `OTEL_*` variables:
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use leasehold::Node;
//! use leasehold_otel::Telemetry;
//! use std::time::Duration;
//!
//! let telemetry = Telemetry::from_env("my-service")?;
//! telemetry.install()?;
//! let store = leasehold::connect("sqlite:leases.db").await?;
//! let node = telemetry.observe(Node::builder(store)).start().await?;
//! // … work …
//! let _ = node.shutdown(Duration::from_secs(10)).await; // leases first,
//! telemetry.shutdown(Duration::from_secs(2)).await?; // telemetry second
//! # Ok(())
//! # }
//! ```
//!
//! [`Telemetry::run`] shuts both down for you, also on SIGTERM and after a panic.
//!
//! # With providers of your own
//! If your service already uses opentelemetry 0.33 and tracing-opentelemetry 0.34, you can keep its
//! exporters. Call [`Setup::external_traces`] and [`Setup::external_metrics`], wrap your span processor in a
//! [`Processor`], and wrap your sampler in [`KeepLeaderChanges`].
//!
//! # Collectors cannot affect leases
//! Spans and metrics are passed to this crate's threads through bounded queues, which drop what does not fit.
//! A collector that is down, rejects data or hangs only causes telemetry to be lost, and delays exit by at
//! most the timeout passed to [`shutdown`](Telemetry::shutdown).
//!
//! # Modules
//! * [`Setup`]: what is exported, and where to. [`Telemetry`]: the guard that keeps telemetry running, and
//!   flushes it.
//! * `catalogue`: all metrics. `meter`: updates them from events and measurements; `shared_holds`: counts
//!   shared holds; `positions`: which replicas lead, computed at collection. `labels`: limits label
//!   cardinality.
//! * `install`: a subscriber with both layers and a log (feature `install`, on by default). `stderr`: the
//!   writer of that log.
//! * `propagator`: traces across processes. `layer`: spans for the exporter, refusals for a counter.
//! * `sampler`, `processor`: components for a tracer provider, whether built in or external.
//! * `page`: the HTTP endpoint for Prometheus. `exporters`: OTLP over gRPC and HTTP. `flush`: the final
//!   flush.
//! * [`opentelemetry`], [`opentelemetry_sdk`]: re-exported, so that your own spans and metrics use the same
//!   versions.

#![cfg_attr(docsrs, feature(doc_cfg))]

mod backlogs;
mod catalogue;
mod environment;
mod error;
mod exporters;
mod flush;
mod groups;
#[cfg(feature = "install")]
mod install;
mod labels;
mod layer;
mod meter;
mod page;
mod positions;
mod processor;
mod propagator;
mod sampler;
mod schedules;
mod setup;
mod shared_holds;
#[cfg(feature = "install")]
mod stderr;
mod telemetry;

pub use error::{InstallError, SetupError, Undelivered};
pub use opentelemetry;
pub use opentelemetry_sdk;
pub use processor::Processor;
pub use propagator::{context_of, trace_of};
pub use sampler::KeepLeaderChanges;
#[doc(hidden)]
pub use sampler::LEADER_CHANGE;
pub use setup::{Protocol, Setup};
pub use telemetry::Telemetry;
