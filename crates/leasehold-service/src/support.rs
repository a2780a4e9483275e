//! Small helpers of the server and the proxy.

use crate::CallError;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The target of all spans and log messages.
pub(crate) const TARGET: &str = "leasehold::service";

/// The `error.type` of a call that its caller has dropped.
pub(crate) const CANCELLED: &str = "cancelled";

pub(crate) fn record_error(span: &tracing::Span, error: &CallError) {
    span.record("error.type", error.reason().kind());
    span.record("otel.status_code", "ERROR");
    span.record("otel.status_description", tracing::field::display(error));
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No change under these locks can be left half done.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A task that ends with its owner.
pub(crate) struct Task(pub(crate) tokio::task::JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}
