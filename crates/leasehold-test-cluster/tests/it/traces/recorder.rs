//! Keeps the spans and the events of all replicas of a run.

use leasehold::{
    observe::{Event, Propagator},
    store::TraceContext,
};
use leasehold_test_cluster::extension::{configure_nodes, is_dying};
use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard},
};
use tokio::time::Instant;
use tracing::{
    Dispatch, Level, Metadata,
    field::{Field, Visit},
    span::{Attributes, Id, Record},
    subscriber::DefaultGuard,
};
use tracing_subscriber::{
    Layer, Registry,
    layer::{Context, SubscriberExt},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Open,
    Ended,
    /// Its process was killed first, so no collector has it.
    Lost,
}

#[derive(Debug)]
pub(super) struct Span {
    pub(super) name: &'static str,
    /// The index of the root of its trace.
    pub(super) trace: usize,
    pub(super) parent: Option<usize>,
    pub(super) links: Vec<usize>,
    pub(super) began: Instant,
    pub(super) state: State,
    pub(super) fields: BTreeMap<&'static str, String>,
}

impl Span {
    /// Empty if the field is not set.
    pub(super) fn get(&self, field: &str) -> &str {
        self.fields.get(field).map_or("", String::as_str)
    }

    pub(super) fn error(&self) -> Option<&str> {
        (self.get("otel.status_code") == "ERROR").then(|| self.get("otel.status_description"))
    }
}

impl Visit for Span {
    fn record_str(&mut self, field: &Field, value: &str) {
        let before = self.fields.insert(field.name(), value.into());
        assert_eq!(before, None, "I33: {field} is set twice in {self:?}");
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

#[derive(Debug, Default)]
pub(super) struct Recording {
    pub(super) spans: Vec<Span>,
    pub(super) events: Vec<Event>,
    /// The index of the span that each id was last given to.
    indexes: BTreeMap<u64, usize>,
}

impl Recording {
    fn open_span(&mut self, id: &Id) -> Option<&mut Span> {
        self.spans.get_mut(self.indexes[&id.into_u64()]).filter(|span| span.state == State::Open)
    }

    fn end(&mut self, id: &Id) {
        if let Some(span) = self.open_span(id) {
            span.state = if is_dying() { State::Lost } else { State::Ended };
        }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Recorder {
    recording: Arc<Mutex<Recording>>,
    /// The subscriber of the cluster, which still gets the log.
    log: Dispatch,
}

impl Recorder {
    pub(super) fn install() -> (Self, DefaultGuard) {
        let recorder =
            Self { recording: Arc::default(), log: tracing::dispatcher::get_default(Dispatch::clone) };
        let shared = recorder.clone();
        configure_nodes(move |node| {
            let recorder = shared.clone();
            node.propagator(Arc::new(shared.clone())).observe(move |event| {
                if !is_dying() {
                    recorder.lock().events.push(event.clone());
                }
            })
        });
        let guard = tracing::subscriber::set_default(Registry::default().with(recorder.clone()));
        (recorder, guard)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Recording> {
        // Spans still end while a failed check unwinds.
        self.recording.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

impl Layer<Registry> for Recorder {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, Registry>) -> bool {
        if metadata.is_span() {
            metadata.target() == "leasehold::telemetry" && *metadata.level() == Level::INFO
        } else {
            self.log.enabled(metadata)
        }
    }

    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, Registry>) {
        self.log.event(event);
    }

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, Registry>) {
        let parent = context.span(id).unwrap().parent().map(|parent| parent.id().into_u64());
        let Recording { spans, indexes, .. } = &mut *self.lock();
        let parent = parent.map(|parent| indexes[&parent]);
        let trace = parent.map_or(spans.len(), |parent| spans[parent].trace);
        let mut span = Span {
            name: attributes.metadata().name(),
            trace,
            parent,
            links: Vec::new(),
            began: Instant::now(),
            state: State::Open,
            fields: BTreeMap::new(),
        };
        attributes.record(&mut span);
        indexes.insert(id.into_u64(), spans.len());
        spans.push(span);
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, _: Context<'_, Registry>) {
        if let Some(span) = self.lock().open_span(id) {
            values.record(span);
        }
    }

    fn on_close(&self, id: Id, _: Context<'_, Registry>) {
        self.lock().end(&id);
    }
}

/// The ids of a context are indexes plus one, because zero is invalid.
impl Propagator for Recorder {
    fn inject(&self, span: &tracing::Span) -> TraceContext {
        let Some(id) = span.id() else { return TraceContext::NONE };
        let recording = self.lock();
        let index = recording.indexes[&id.into_u64()];
        TraceContext::parse(&format!("00-{:032}-{:016}-01", recording.spans[index].trace + 1, index + 1))
    }

    fn adopt(&self, span: &tracing::Span, parent: &TraceContext) {
        let Some(id) = span.id() else { return };
        let mut recording = self.lock();
        let trace = recording.spans[index_of(parent)].trace;
        let span = recording.open_span(&id).unwrap();
        span.trace = trace;
        span.parent = Some(index_of(parent));
    }

    fn link(&self, span: &tracing::Span, other: &TraceContext) {
        if let Some(id) = span.id() {
            self.lock().open_span(&id).unwrap().links.push(index_of(other));
        }
    }

    fn end(&self, span: &tracing::Span) {
        if let Some(id) = span.id() {
            self.lock().end(&id);
        }
    }
}

fn index_of(context: &TraceContext) -> usize {
    context.traceparent().unwrap().split('-').nth(2).unwrap().parse::<usize>().unwrap() - 1
}
