//! Converts between OpenTelemetry and the W3C trace contexts in messages, records, headers and environment
//! variables.

use axum::http::HeaderMap;
use leasehold_core::TraceContext;
use leasehold_runtime::observe::Propagator;
use opentelemetry::{
    Context, SpanId, TraceFlags, TraceId, global,
    trace::{SpanContext, TraceContextExt, TraceState},
};
use opentelemetry_http::HeaderExtractor;
use std::{
    io::{self, Write},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::atomic::{AtomicBool, Ordering},
};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// Makes `span` a child of the client's span that the headers of an HTTP request name. Call it before the span
/// is first entered.
///
/// The global propagator reads the headers. By default, [it reads](crate::Setup::start)
/// `traceparent` and `tracestate`. The span stays as it is if they name no valid trace, if it has already been
/// entered, or if it is not exported.
///
/// With a parent-based sampler, which is the default, the client then decides whether the request is sampled.
/// So remove these headers from requests that you do not trust.
///
/// ```
/// # let request = axum::http::Request::new(());
/// let span = tracing::info_span!("request", otel.kind = "server");
/// leasehold::telemetry::continue_trace(&span, request.headers());
/// ```
pub fn continue_trace(span: &Span, headers: &HeaderMap) {
    let parent = global::get_text_map_propagator(|propagator| {
        propagator.extract_with_context(&Context::new(), &HeaderExtractor(headers))
    });
    if parent.span().span_context().is_valid() {
        let _ = span.set_parent(parent);
    }
}

/// Converts leasehold's [`TraceContext`] to a remote OpenTelemetry [`SpanContext`].
///
/// An empty `trace` gives an invalid span context, which cannot be used as a parent.
#[must_use]
pub fn context_of(trace: &TraceContext) -> SpanContext {
    parse_context(trace).unwrap_or(SpanContext::NONE)
}

/// Parses a trace context, whose `traceparent` has the form `VERSION-TRACE_ID-SPAN_ID-FLAGS`.
fn parse_context(trace: &TraceContext) -> Option<SpanContext> {
    let mut parts = trace.traceparent()?.split('-');
    let _version = parts.next()?;
    let trace_id = TraceId::from_hex(parts.next()?).ok()?;
    let span_id = SpanId::from_hex(parts.next()?).ok()?;
    let flags = TraceFlags::new(u8::from_str_radix(parts.next()?, 16).ok()?) & TraceFlags::SAMPLED;
    let state = trace.tracestate().and_then(|state| state.parse::<TraceState>().ok());
    let is_remote = true;
    Some(SpanContext::new(trace_id, span_id, flags, is_remote, state.unwrap_or_default()))
}

/// Converts an OpenTelemetry [`SpanContext`] to a [`TraceContext`], which is empty if `context` is invalid.
#[must_use]
pub fn trace_of(context: &SpanContext) -> TraceContext {
    let trace_id = context.trace_id();
    let span_id = context.span_id();
    let sampled = u8::from(context.trace_flags().is_sampled());
    // An invalid context consists of zeros, which `parse` rejects.
    TraceContext::parse(&format!("00-{trace_id}-{span_id}-{sampled:02x}"))
        .with_tracestate(&context.trace_state().header())
}

/// Propagates the traces of nodes in the W3C Trace Context format.
///
/// Telemetry must never make a node lose a lease. So panics of the OpenTelemetry layer are caught, and a span
/// that is disabled, closed or not exported yields an empty context.
#[derive(Debug)]
pub(crate) struct W3c {
    /// Whether to warn of a span that is not exported. Cleared by the first warning.
    pub(crate) should_warn: AtomicBool,
}

/// The warning for a subscriber that does not pass leasehold's spans on to OpenTelemetry.
const SPANS_MISSING: &str = "the spans of leasehold are not exported: a filter must let `leasehold=info` \
                             reach the layer of OpenTelemetry, which must be `Telemetry::layer` or that of \
                             tracing-opentelemetry 0.34";

impl Propagator for W3c {
    fn inject(&self, span: &Span) -> TraceContext {
        catch_unwind(AssertUnwindSafe(|| trace_of(span.context().span().span_context()))).unwrap_or_default()
    }

    fn inject_current(&self, span: &Span) -> TraceContext {
        let span_trace = self.inject(span);
        if !span_trace.is_none() {
            return span_trace;
        }

        // A filter may hide `span` from the exporter, so fall back to OpenTelemetry's current context.
        Context::map_current(|current| {
            let active_span = current.span();
            // A remote context outside of any span was attached by `in_context`. It is not passed on, because
            // long-running work would then keep adding to that trace.
            let is_attached_parent = span.is_none() && active_span.span_context().is_remote();
            if is_attached_parent || !current.has_active_span() {
                span_trace
            } else {
                trace_of(active_span.span_context())
            }
        })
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
        // Only root spans are linked, and a span that starts inside another one is not a root.
        let is_in_span = Context::map_current(Context::has_active_span);
        let _attached =
            if is_in_span { None } else { Some(Context::current_with_value(LinkTo(other.clone())).attach()) };
        run();
    }

    fn on_span_missing(&self) {
        if !self.should_warn.swap(false, Ordering::Relaxed) {
            return;
        }
        tracing::warn!("{SPANS_MISSING}");
        // Also write to stderr: the filter that hides the spans may hide the warning, and there is no way to
        // tell whether it reached the log.
        let _ = writeln!(io::stderr(), "warning: {SPANS_MISSING}");
    }

    fn end(&self, span: &Span) {
        drop(catch_unwind(AssertUnwindSafe(|| span.context().span().end())));
    }

    fn link(&self, span: &Span, other: &TraceContext) {
        drop(catch_unwind(AssertUnwindSafe(|| span.add_link(context_of(other)))));
    }
}

/// A context value that makes the [`Processor`](crate::Processor) link new root spans to this trace.
pub(crate) struct LinkTo(pub(crate) TraceContext);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_keeps_ids_and_only_the_sampled_flag() {
        let text = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let context = context_of(&TraceContext::parse(text));
        assert!(context.is_remote() && context.is_sampled());
        assert_eq!(trace_of(&context).traceparent(), Some(text));
        let flagged = context_of(&TraceContext::parse(&text.replace("-01", "-fe")));
        assert_eq!(trace_of(&flagged).traceparent(), Some(&*text.replace("-01", "-00")));
        assert_eq!(trace_of(&context_of(&TraceContext::NONE)), TraceContext::NONE);
    }
}
