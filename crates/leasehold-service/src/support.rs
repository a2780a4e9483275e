//! Helpers shared by the server and the proxy.

use crate::CallError;
use std::time::Duration;

pub(crate) use leasehold_core::internal::sync::lock;

/// The target of all spans and log messages.
pub(crate) const TARGET: &str = "leasehold::service";

/// The `error.type` of a call that its caller has dropped.
pub(crate) const CANCELLED: &str = "cancelled";

/// How often the warning about a persistent fault is repeated, so that it stays visible in recent logs.
pub(crate) const REMIND_EVERY: Duration = Duration::from_secs(60);

/// Marks `span` as failed with `error`.
pub(crate) fn record_error(span: &tracing::Span, error: &CallError) {
    leasehold_runtime::extension::record_error(span, error.reason().kind(), error);
}
