//! Layers for `tracing`. One exports spans, and the other counts the writes that a resource has refused for a
//! stale fencing token.

use crate::meter::Meter;
use leasehold_core::Stale;
use opentelemetry_sdk::trace::SdkTracer;
use std::{any::type_name, fmt, sync::Arc};
use tracing::{
    Event, Metadata, Subscriber,
    field::{Field, Visit},
    level_filters::LevelFilter,
    subscriber::Interest,
};
use tracing_subscriber::{
    Layer, Registry,
    filter::{DynFilterFn, Targets},
    layer::{Context, Identity},
    registry::LookupSpan,
};

/// Targets that are never exported. ractor's spans live as long as an actor, and exporting the exporter's own
/// spans would create a feedback loop.
const EXCLUDED_TARGETS: [&str; 8] =
    ["ractor", "opentelemetry", "h2", "hyper", "hyper_util", "rustls", "tonic", "tower"];

/// Returns a layer that exports the spans and events of `level` and above.
pub(crate) fn spans<S>(tracer: SdkTracer, level: LevelFilter) -> impl Layer<S> + Send + Sync
where
    S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
{
    let excluded = EXCLUDED_TARGETS.map(|target| (target, LevelFilter::OFF));
    tracing_opentelemetry::layer()
        .with_tracer(tracer)
        // Omit the attributes that describe the code and its threads, which would clutter every span.
        .with_location(false)
        .with_target(false)
        .with_threads(false)
        .with_tracked_inactivity(false)
        .with_filter(Targets::new().with_default(level).with_targets(excluded))
}

/// Returns a layer that counts refused writes by their log events. It serves resources that check fencing
/// tokens without a leasehold node, which would otherwise report the refusal.
pub(crate) fn refusals<S>(meter: Arc<Meter>) -> impl Layer<S> + Send + Sync
where
    S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
{
    // A question such as `log_enabled!`, which sqlx asks, leaves the answers of all filters behind. The next
    // event inherits them, unless its own filters are asked each time.
    let filter = DynFilterFn::new(|metadata: &Metadata<'_>, _: &Context<'_, S>| is_refusal(metadata))
        .with_callsite_filter(
            |metadata| if is_refusal(metadata) { Interest::sometimes() } else { Interest::never() },
        );
    RefusalCounter { meter }.with_filter(filter)
}

fn is_refusal(metadata: &Metadata<'_>) -> bool {
    metadata.is_event() && metadata.target() == Stale::LOG_TARGET
}

/// Returns a no-op layer. It has a filter where possible, because an unfiltered layer would enable every span
/// and event that the other layers reject.
pub(crate) fn no_op<S>() -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
{
    // Subscribers that do not support per-layer filters, such as that of `fmt()`, panic when given one. There
    // is no way to query that support, so check the type's name.
    if type_name::<S>().contains(type_name::<Registry>()) {
        Box::new(Identity::new().with_filter(LevelFilter::OFF))
    } else {
        Box::new(Identity::new())
    }
}

/// Counts each event that passes the filter of [`refusals`] as one refused write.
struct RefusalCounter {
    meter: Arc<Meter>,
}

impl<S: Subscriber> Layer<S> for RefusalCounter {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut visitor = ResourceVisitor::default();
        event.record(&mut visitor);
        if !visitor.is_counted {
            self.meter.record_refusal(visitor.resource.as_deref().unwrap_or_default());
        }
    }
}

/// Extracts the field `resource` of an event, whether it was recorded as a string or with `Debug`.
#[derive(Default)]
struct ResourceVisitor {
    resource: Option<String>,
    /// Whether a node has passed the refusal to its meters.
    is_counted: bool,
}

impl Visit for ResourceVisitor {
    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "resource" {
            self.resource = Some(value.to_owned());
        }
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.is_counted |= field.name() == "counted" && value;
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "resource" {
            self.resource = Some(format!("{value:?}"));
        }
    }
}
