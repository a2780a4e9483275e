//! Trace contexts travel with requests, in records and with releases; nothing here knows an exporter.

#![allow(clippy::unwrap_used, reason = "a test that cannot be set up has failed")]

use leasehold::{
    Election, MemoryStore, Node, Predecessor,
    observe::Propagator,
    store::{LeaseStore, TokioClock, TraceContext},
};
use leasehold_testkit::steps::ok;
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};
use tracing::{Instrument, Span, info_span};

/// Knows each span by its name and number, and remembers what it was asked to join.
#[derive(Debug, Default)]
struct Notebook {
    adopted: Mutex<Vec<(&'static str, TraceContext)>>,
    linked: Mutex<Vec<(&'static str, TraceContext)>>,
}

fn name(span: &Span) -> &'static str {
    span.metadata().map_or("none", |m| m.name())
}

impl Propagator for Notebook {
    fn inject(&self, span: &Span) -> TraceContext {
        span.id().map_or(TraceContext::NONE, |id| {
            TraceContext::parse(&format!("00-{:032x}-{:016x}-01", 7, id.into_u64()))
        })
    }

    fn adopt(&self, span: &Span, parent: &TraceContext) {
        self.adopted.lock().unwrap().push((name(span), parent.clone()));
    }

    fn link(&self, span: &Span, other: &TraceContext) {
        self.linked.lock().unwrap().push((name(span), other.clone()));
    }
}

async fn traced() -> (Node, MemoryStore, Arc<Notebook>) {
    let notebook = Arc::new(Notebook::default());
    let clock = Arc::new(TokioClock::new());
    let store = MemoryStore::new(clock.clone());
    let node = Node::builder(Arc::new(store.clone())).clock(clock).propagator(notebook.clone());
    (node.start().await.unwrap(), store, notebook)
}

/// The first leads, and has renewed its lease.
async fn two_candidates() -> (Vec<Election>, MemoryStore, [Arc<Notebook>; 2]) {
    let clock = Arc::new(TokioClock::new());
    let store = MemoryStore::new(clock.clone());
    let (books, mut elections) = (<[Arc<Notebook>; 2]>::default(), Vec::new());
    for (book, id) in books.iter().zip(["a", "b"]) {
        let node = Node::builder(Arc::new(store.clone())).replica(id).clock(clock.clone());
        let node = node.propagator(book.clone()).start().await.unwrap();
        let work = |term: leasehold::Term| async move { _ = term.quiescing().await };
        elections.push(node.election("l").warm_up(|| async {}).lead(work).await.unwrap());
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
    (elections, store, books)
}

#[tokio::test(start_paused = true)]
async fn a_term_is_found_from_the_call_that_asked_for_it_and_from_the_term_after_it() {
    let _subscribed = tracing::subscriber::set_default(tracing_subscriber::registry());
    let (node, store, notebook) = traced().await;

    let asked = info_span!("request");
    let asked_in = notebook.inject(&asked);
    let (term_trace, next) = async {
        let _ = node.lease("l").hold(|_| async {}).await.unwrap();
        let record = store.inspect(&"l".try_into().unwrap()).await.unwrap();
        let Predecessor::Released(ended) = record.predecessor else { panic!("it was released") };
        let next = node.lease("l").hold(|term| async move {
            assert!(term.trace().traceparent().is_some() && *term.trace() != ended.trace);
            ok((ended.trace, term.predecessor().clone()))
        });
        next.await.unwrap().output
    }
    .instrument(asked)
    .await;

    assert!(term_trace.traceparent().is_some(), "the record carries the term's trace");
    assert_eq!(next.ended().unwrap().trace, term_trace, "and the next term is told");
    let adopted = notebook.adopted.lock().unwrap();
    assert_eq!(adopted[0], ("lease.wait", asked_in), "the wait belongs to the call that asked");
    assert!(adopted.iter().any(|(span, parent)| *span == "lease.release" && parent.traceparent().is_some()));
    let linked = notebook.linked.lock().unwrap();
    assert!(
        linked.contains(&("lease.acquire", term_trace)),
        "the next acquire links to the term before: {linked:?}"
    );
}

/// A loss has no message behind it, only a timer and a supervision edge: ractor carries no span over those.
#[tokio::test(start_paused = true)]
async fn a_loss_is_linked_to_the_acquire_of_its_term() {
    let _subscribed = tracing::subscriber::set_default(tracing_subscriber::registry());
    let (node, store, notebook) = traced().await;

    let asked = info_span!("request");
    let work = async {
        let forced = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let (lease, by) = ("l".try_into().unwrap(), "operator".try_into().unwrap());
            drop(store.force_release(&lease, &by, "testing").await);
        };
        tokio::join!(node.lease("l").hold(|_| std::future::pending::<()>()), forced).0
    };
    assert!(work.instrument(asked).await.is_err());
    let record = store.inspect(&"l".try_into().unwrap()).await.unwrap();
    let linked = notebook.linked.lock().unwrap();
    let (_, to) =
        linked.iter().find(|(span, _)| *span == "lease.lost").expect("the loss is a span of its own");
    assert_eq!(*to, record.predecessor.ended().unwrap().trace, "linked to the acquire, as the record has it");
}

/// A handoff is one trace over both replicas: asked, proposed, warmed up, quiesced, committed, acquired, assumed.
#[tokio::test(start_paused = true)]
async fn a_handoff_is_one_trace_over_both_replicas() {
    let _subscribed = tracing::subscriber::set_default(tracing_subscriber::registry());
    let (elections, store, books) = two_candidates().await;
    let asked = info_span!("request");
    let asked_in = books[0].inject(&asked);
    let handover = elections[0].hand_off(leasehold::handoff::To::Anyone, Duration::from_secs(10), "testing");
    let handover = handover.instrument(asked).await.unwrap();
    assert!(matches!(handover.ending, leasehold::handoff::Ending::Done { .. }), "{handover:?}");

    let adopted = |book: usize, span: &str| {
        let adopted = books[book].adopted.lock().unwrap();
        let parents: Vec<_> =
            adopted.iter().filter(|(name, _)| *name == span).map(|(_, p)| p.clone()).collect();
        parents
    };
    assert_eq!(adopted(0, "handoff"), std::slice::from_ref(&asked_in), "it belongs to the call that asked");
    let warmed = adopted(1, "handoff.warm_up");
    assert_eq!(warmed.len(), 1);
    assert_ne!(warmed[0], asked_in, "to the handoff, not to whoever asked");
    assert_eq!(adopted(1, "handoff.assume"), warmed, "both belong to the handoff");
    let released = adopted(0, "lease.release");
    assert_eq!(released.len(), 1);
    assert!(!released.contains(&asked_in) && !released.contains(&warmed[0]), "to its commit");
    let acquired = adopted(1, "lease.acquire");
    assert_eq!(acquired.len(), 1, "the requests before belong to nothing: {acquired:?}");
    assert_ne!(acquired[0], warmed[0], "to the assuming");
    // And the record says where the new term was acquired.
    let record = store.inspect(&"l".try_into().unwrap()).await.unwrap();
    assert!(record.predecessor.ended().unwrap().trace.traceparent().is_some());
}

/// Who wakes up too late writes under a term that is over: the refusal leads to that term, and stands where the write was asked for.
#[tokio::test(start_paused = true)]
async fn a_refused_write_is_linked_to_the_term_it_was_refused_for() {
    let _subscribed = tracing::subscriber::set_default(tracing_subscriber::registry());
    let (node, store, notebook) = traced().await;
    let ledger = node.fenced("ledger", "l", ()).await.unwrap();
    let mut fences = Vec::new();
    for _ in 0..2 {
        fences.push(node.lease("l").hold(|term| async move { ok(term.fence()) }).await.unwrap().output);
    }
    let record = store.inspect(&"l".try_into().unwrap()).await.unwrap();
    assert_eq!(record.predecessor.fence(), Some(fences[1]));
    ledger.write(fences[1], |()| ()).await.unwrap();
    assert!(ledger.write(fences[0], |()| ()).await.is_err());

    let linked = notebook.linked.lock().unwrap();
    let to = |span| linked.iter().find(|(name, _)| *name == span).map(|(_, to)| to.clone());
    // The second acquire links to the end of the first term, which its release has told.
    assert!(to("fence.check").is_some(), "{linked:?}");
    assert_ne!(to("fence.check"), Some(record.predecessor.ended().unwrap().trace.clone()));
}

#[tokio::test(start_paused = true)]
async fn a_scoped_hold_logs_nothing_above_debug() {
    use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

    struct Levels(Arc<Mutex<Vec<tracing::Level>>>);
    impl<S: tracing::Subscriber> Layer<S> for Levels {
        fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
            self.0.lock().unwrap().push(*event.metadata().level());
        }
    }
    let levels = Arc::<Mutex<_>>::default();
    let _subscribed =
        tracing::subscriber::set_default(tracing_subscriber::registry().with(Levels(levels.clone())));
    let (node, ..) = traced().await;
    for result in [Ok(()), Err(404)] {
        assert_eq!(node.lease("l").hold_scoped(async |_| result).await.unwrap().output, result);
    }
    assert_eq!(levels.lock().unwrap().iter().min(), Some(&tracing::Level::DEBUG));
}

/// OpenTelemetry exports unsigned numbers as strings.
#[tokio::test(start_paused = true)]
async fn numbers_in_spans_are_signed() {
    use tracing::{
        field::{Field, Visit},
        span::{Attributes, Id, Record},
    };
    use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

    #[derive(Clone, Default)]
    struct Numbers(Arc<Mutex<BTreeSet<(&'static str, bool)>>>);
    impl Visit for Numbers {
        fn record_debug(&mut self, _: &Field, _: &dyn std::fmt::Debug) {}
        fn record_i64(&mut self, field: &Field, _: i64) {
            self.0.lock().unwrap().insert((field.name(), true));
        }
        fn record_u64(&mut self, field: &Field, _: u64) {
            self.0.lock().unwrap().insert((field.name(), false));
        }
    }
    impl<S: tracing::Subscriber> Layer<S> for Numbers {
        fn on_new_span(&self, span: &Attributes<'_>, _: &Id, _: Context<'_, S>) {
            span.record(&mut self.clone());
        }
        fn on_record(&self, _: &Id, values: &Record<'_>, _: Context<'_, S>) {
            values.record(&mut self.clone());
        }
    }
    let numbers = Numbers::default();
    let _subscribed = tracing::subscriber::set_default(tracing_subscriber::registry().with(numbers.clone()));
    let (elections, ..) = two_candidates().await;
    elections[0].hand_off(leasehold::handoff::To::Anyone, Duration::from_secs(10), "testing").await.unwrap();
    assert_eq!(
        *numbers.0.lock().unwrap(),
        [("batch", true), ("fence", true), ("gap_us", true), ("holder_fence", true), ("within_ms", true)]
            .into()
    );
}
