//! Converts between OpenTelemetry and the W3C trace contexts in messages, records and environment variables.

use leasehold::{observe::Propagator, store::TraceContext};
use opentelemetry::{
    Context, SpanId, TraceFlags, TraceId,
    trace::{Span as _, SpanContext, TraceContextExt, TraceState},
};
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    trace::{Span as SdkSpan, SpanData, SpanProcessor},
};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// The remote span context of a trace context. An empty one gives an invalid span context, which cannot be a parent.
#[must_use]
pub fn context_of(trace: &TraceContext) -> SpanContext {
    let parsed = trace.traceparent().and_then(|text| {
        let mut parts = text.split('-').skip(1);
        let id = TraceId::from_hex(parts.next()?).ok()?;
        let span = SpanId::from_hex(parts.next()?).ok()?;
        let flags = TraceFlags::new(u8::from_str_radix(parts.next()?, 16).ok()?) & TraceFlags::SAMPLED;
        let state = trace.tracestate().and_then(|state| state.parse::<TraceState>().ok());
        Some(SpanContext::new(id, span, flags, true, state.unwrap_or_default()))
    });
    parsed.unwrap_or(SpanContext::NONE)
}

/// The trace context of a span context; empty if that is invalid.
#[must_use]
pub fn trace_of(context: &SpanContext) -> TraceContext {
    let (trace, span) = (context.trace_id(), context.span_id());
    let sampled = u8::from(context.trace_flags().is_sampled());
    // An invalid context consists of zeros, which `parse` rejects.
    TraceContext::parse(&format!("00-{trace}-{span}-{sampled:02x}"))
        .with_tracestate(&context.trace_state().header())
}

/// The propagator for nodes. A span that is disabled, closed, or unknown to the exporter has no context. Neither that nor
/// a panic in the exporter may cost a lease.
#[derive(Debug, Clone, Copy)]
pub(crate) struct W3c;

impl Propagator for W3c {
    fn inject(&self, span: &Span) -> TraceContext {
        catch_unwind(AssertUnwindSafe(|| trace_of(span.context().span().span_context()))).unwrap_or_default()
    }

    fn adopt(&self, span: &Span, parent: &TraceContext) {
        let parent = context_of(parent);
        if parent.is_valid() {
            // This fails if the span is not exported or has already started. Its parent then stays the same.
            let adopt = || span.set_parent(Context::new().with_remote_span_context(parent)).ok();
            drop(catch_unwind(AssertUnwindSafe(adopt)));
        }
    }

    fn in_context(&self, parent: &TraceContext, run: &mut dyn FnMut()) {
        let _attached = Context::new().with_remote_span_context(context_of(parent)).attach();
        run();
    }

    fn linked_to(&self, other: &TraceContext, run: &mut dyn FnMut()) {
        // Within a span, new spans have a parent.
        let is_in_span = Context::map_current(Context::has_active_span);
        let _attached = (!is_in_span).then(|| Context::current_with_value(LinkTo(other.clone())).attach());
        run();
    }

    fn end(&self, span: &Span) {
        drop(catch_unwind(AssertUnwindSafe(|| span.context().span().end())));
    }

    fn link(&self, span: &Span, other: &TraceContext) {
        drop(catch_unwind(AssertUnwindSafe(|| span.add_link(context_of(other)))));
    }
}

/// A value of a context, for [`Linking`].
struct LinkTo(TraceContext);

/// Adds the links of [`Propagator::linked_to`]. It wraps the exporting processor, because a second one would copy each span.
#[derive(Debug)]
pub(crate) struct Linking<P>(pub(crate) P);

impl<P: SpanProcessor> SpanProcessor for Linking<P> {
    fn on_start(&self, span: &mut SdkSpan, parent: &Context) {
        if let Some(LinkTo(other)) = parent.get().filter(|_| !parent.has_active_span()) {
            span.add_link(context_of(other), Vec::new());
        }
        self.0.on_start(span, parent);
    }

    fn on_end(&self, span: SpanData) {
        self.0.on_end(span);
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.0.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.0.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.0.set_resource(resource);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_survives_both_ways_and_only_its_sampling_does_of_its_flags() {
        let text = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let context = context_of(&TraceContext::parse(text));
        assert!(context.is_remote() && context.is_sampled());
        assert_eq!(trace_of(&context).traceparent(), Some(text));
        let flagged = context_of(&TraceContext::parse(&text.replace("-01", "-fe")));
        assert_eq!(trace_of(&flagged).traceparent(), Some(&*text.replace("-01", "-00")));
        assert_eq!(trace_of(&context_of(&TraceContext::NONE)), TraceContext::NONE);
    }
}
