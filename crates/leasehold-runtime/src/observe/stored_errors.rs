//! Decides what the store learns of an error or a panic of the user's code.
//!
//! Such a text may contain any secret, and no mask can know them all. Many more people and programs can read
//! a store than a log. So the store gets a reference to the log and the trace, which have the text.

use leasehold_core::{ReplicaId, TraceContext, internal::name::masked};
use std::sync::Arc;

/// The rule of one node. Every text that the user's code can have worded passes it on its way to the store.
#[derive(Debug, Clone)]
pub(crate) struct StoredErrors {
    pub(crate) replica: ReplicaId,
    /// See [`NodeBuilder::keep_errors`](crate::NodeBuilder::keep_errors).
    pub(crate) keeps_text: bool,
}

impl StoredErrors {
    /// Returns what to store for `error`, which the caller must also log. `trace` is that of its span.
    pub(crate) fn text(&self, error: &str, trace: &TraceContext) -> Arc<str> {
        if self.keeps_text {
            return masked(error).into();
        }
        let replica = &self.replica;
        // The trace comes first, because stored texts are cut off, and the id of a replica can be long.
        match trace.traceparent().and_then(|parent| parent.split('-').nth(1)) {
            Some(id) => format!("see trace {id}, or the log of replica {replica}").into(),
            None => format!("see the log of replica {replica}").into(),
        }
    }
}
