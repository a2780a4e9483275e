//! A span processor that links, trims and filters leasehold's spans before they are exported.

use crate::{
    propagator::{LinkTo, context_of},
    sampler::{FORCED_ROOT, is_leader_change},
};
use leasehold_runtime::extension::truncate;
use opentelemetry::{
    Context, KeyValue, SpanId, Value,
    trace::{Event, Span as _, TraceContextExt},
};
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    trace::{Span as SdkSpan, SpanData, SpanProcessor},
};
use std::{borrow::Cow, time::Duration};

/// Wraps the exporting span processor when you build your own tracer provider.
///
/// * It links each trace that begins in an elected worker to the start of that worker's leadership.
/// * It truncates each string in leasehold's span events to 1,024 bytes. Your own events are unchanged.
/// * With [`KeepLeaderChanges`](crate::KeepLeaderChanges), it exports a change of leader as the root of its
///   trace if its parent was not sampled. It drops the spans of unsuccessful acquire requests, unless they
///   or their parent would have been sampled anyway.
#[derive(Debug)]
pub struct Processor<P> {
    inner: P,
}

impl<P: SpanProcessor> Processor<P> {
    /// Wraps `exporting`, which is usually a `BatchSpanProcessor`.
    ///
    /// ```no_run
    /// use leasehold::telemetry::{KeepLeaderChanges, Processor};
    /// use leasehold::telemetry::opentelemetry_sdk::trace::{BatchSpanProcessor, Sampler, SdkTracerProvider};
    ///
    /// # fn example(batches: BatchSpanProcessor) {
    /// let provider = SdkTracerProvider::builder()
    ///     .with_span_processor(Processor::new(batches))
    ///     .with_sampler(KeepLeaderChanges::new(Sampler::TraceIdRatioBased(0.01)))
    ///     .build();
    /// # }
    /// ```
    pub const fn new(exporting: P) -> Self {
        Self { inner: exporting }
    }
}

impl<P: SpanProcessor> SpanProcessor for Processor<P> {
    fn on_start(&self, span: &mut SdkSpan, parent: &Context) {
        // Only a root span is linked, because its descendants are reachable from it.
        if let Some(LinkTo(other)) = parent.get()
            && !parent.has_active_span()
        {
            span.add_link(context_of(other), Vec::new());
        }
        self.inner.on_start(span, parent);
    }

    fn on_end(&self, mut span: SpanData) {
        if is_forced_root(&span) {
            // The sampler had to keep this span before the store answered. A request that did not win the
            // lease is not a change of leader, so it is dropped now.
            if is_failed_acquire(&span) {
                return;
            }
            // The parent is not exported, so the span must not refer to it.
            span.parent_span_id = SpanId::INVALID;
            span.parent_span_is_remote = false;
        }

        for event in &mut span.events.events {
            truncate_event(event);
        }
        self.inner.on_end(span);
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.inner.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.inner.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.inner.set_resource(resource);
    }
}

/// Whether a span has no sampled parent, and was kept only because it belongs to a change of leader.
fn is_forced_root(span: &SpanData) -> bool {
    is_leader_change(span.span_context.trace_state())
        && find_attribute(&span.attributes, FORCED_ROOT).is_some()
}

/// Whether a span is an acquire request that was not granted, or that ended without an outcome.
fn is_failed_acquire(span: &SpanData) -> bool {
    let outcome = find_attribute(&span.attributes, "outcome");
    span.name == "lease.acquire" && outcome.is_none_or(|outcome| outcome.as_str() != "granted")
}

fn find_attribute<'a>(attributes: &'a [KeyValue], key: &str) -> Option<&'a Value> {
    attributes.iter().find(|pair| pair.key.as_str() == key).map(|pair| &pair.value)
}

/// Truncates the texts of one of leasehold's span events. Each log line within a span is an event, and many
/// quote an error of the user's code, which may be of any length.
fn truncate_event(event: &mut Event) {
    let target = find_attribute(&event.attributes, "target");
    let is_from_leasehold = target.is_some_and(|target| target.as_str().starts_with("leasehold"));
    if !is_from_leasehold {
        return;
    }
    if let Cow::Owned(prefix) = truncate(&event.name) {
        event.name = prefix.into();
    }

    for pair in &mut event.attributes {
        if let Value::String(text) = &pair.value
            && let Cow::Owned(prefix) = truncate(text.as_str())
        {
            pair.value = prefix.into();
        }
    }
}
