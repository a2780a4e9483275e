//! A service with its own providers, sampler and subscriber.

use crate::rig::{Rig, SECOND, leads};
use leasehold::{Election, Node, Term, handoff::To, store::StoreErrorKind};
use leasehold_otel::{KeepLeaderChanges, Processor, Telemetry};
use leasehold_testkit::{
    Fault,
    process::{Process, is_role},
    steps::PATIENCE,
};
use opentelemetry::{
    SpanId,
    trace::{Status, TracerProvider},
};
use opentelemetry_sdk::{
    error::OTelSdkResult,
    metrics::SdkMeterProvider,
    trace::{Sampler, SdkTracerProvider, SimpleSpanProcessor, SpanData, SpanExporter},
};
use std::{
    collections::HashMap,
    io,
    sync::{Arc, Mutex},
};
use tokio::time::{sleep, timeout};
use tracing::{
    Instrument, debug_span, info_span,
    subscriber::{DefaultGuard, with_default},
};
use tracing_subscriber::{filter::Targets, fmt, prelude::*};

const FILTER: &str = "info,ractor=off";

#[derive(Debug, Clone, Default)]
struct Exported(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for Exported {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().unwrap().extend(batch);
        Ok(())
    }
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Service {
    rig: Rig,
    exported: Exported,
    log: Log,
    _subscribed: DefaultGuard,
}

impl Service {
    fn start(sampler: Sampler, filter: &str) -> Self {
        Self::with_filters(sampler, filter, None)
    }

    /// With `of_log`, each layer has a filter of its own, as in the manual.
    fn with_filters(sampler: Sampler, filter: &str, of_log: Option<&str>) -> Self {
        let exported = Exported::default();
        let provider = SdkTracerProvider::builder()
            .with_sampler(KeepLeaderChanges::new(sampler))
            .with_span_processor(Processor::new(SimpleSpanProcessor::new(exported.clone())))
            .build();
        let log = Log::default();
        let writer = log.clone();
        let filter: Targets = filter.parse().unwrap();
        let spans = tracing_opentelemetry::layer().with_tracer(provider.tracer("shop"));
        let lines = fmt::layer().with_writer(move || writer.clone());
        let rig = Rig::start(Telemetry::builder("shop").external_traces());
        let registry = tracing_subscriber::registry();
        let subscribed = match of_log {
            None => tracing::subscriber::set_default(registry.with(spans.and_then(lines)).with(filter)),
            Some(of_log) => {
                let layers =
                    spans.with_filter(filter).and_then(lines.with_filter(of_log.parse::<Targets>().unwrap()));
                tracing::subscriber::set_default(registry.with(layers))
            }
        };
        Self { rig, exported, log, _subscribed: subscribed }
    }

    /// The spans since the last call, after the nodes have run for this long.
    async fn spans_after(&self, seconds: u32) -> Vec<SpanData> {
        sleep(seconds * SECOND).await;
        std::mem::take(&mut self.exported.0.lock().unwrap())
    }

    fn log(&self) -> String {
        String::from_utf8(self.log.0.lock().unwrap().clone()).unwrap()
    }
}

async fn elect(node: &Node) -> Election {
    let election = node.election("feed").ttl(6 * SECOND).warm_up(|| async { drop(info_span!("load")) });
    let election = election.lead(|term: Term| async move { _ = term.quiescing().await }).await.unwrap();
    sleep(SECOND).await;
    election
}

/// The sorted names in each trace, which must be a single tree.
#[track_caller]
fn trees(spans: &[SpanData]) -> Vec<String> {
    let mut traces = HashMap::<_, Vec<&SpanData>>::new();
    for span in spans {
        traces.entry(span.span_context.trace_id()).or_default().push(span);
    }
    let mut trees = Vec::new();
    for trace in traces.values() {
        let mut names: Vec<_> = trace.iter().map(|span| &*span.name).collect();
        names.sort_unstable();
        let is_missing = |id: &SpanId| trace.iter().all(|span| span.span_context.span_id() != *id);
        let missing: Vec<_> = trace.iter().map(|span| span.parent_span_id).filter(is_missing).collect();
        assert_eq!(missing, [SpanId::INVALID], "{names:?}");
        trees.push(names.join(" "));
    }
    trees.sort();
    trees
}

fn named<'a>(spans: &'a [SpanData], name: &str) -> &'a SpanData {
    spans.iter().rfind(|span| span.name == name).expect(name)
}

/// Empty if it is not set.
fn attribute(span: &SpanData, key: &str) -> String {
    span.attributes.iter().filter(|pair| pair.key.as_str() == key).map(|pair| pair.value.as_str()).collect()
}

fn links_to(span: &SpanData, other: &SpanData) -> bool {
    span.links.iter().any(|link| link.span_context.span_id() == other.span_context.span_id())
}

#[tokio::test(start_paused = true)]
async fn each_handoff_is_kept_whole_and_nothing_else_is() {
    let parent_based = Sampler::ParentBased(Box::new(Sampler::AlwaysOff));
    // The last filter forgets to turn the spans of actors off.
    for (sampler, filter) in
        [(Sampler::AlwaysOff, FILTER), (parent_based.clone(), FILTER), (parent_based, "info")]
    {
        let service = Service::start(sampler, filter);
        let nodes = [service.rig.node("a").await, service.rig.node("b").await];
        let elections = [elect(&nodes[0]).await, elect(&nodes[1]).await];
        assert_eq!(trees(&service.spans_after(1).await), ["lease.acquire term.start"]);
        for leader in elections.iter().cycle().take(4) {
            let request = async {
                let _ = nodes[0].lease("stock").hold(|_| sleep(20 * SECOND)).await.unwrap();
                leader.hand_off(To::Anyone, 10 * SECOND, "a deploy").await.unwrap()
            };
            request.instrument(info_span!("request")).await;
            let spans = service.spans_after(10).await;
            let whole = "handoff handoff.assume handoff.commit handoff.confirm handoff.propose handoff.quiesce handoff.warm_up \
                         lease.acquire lease.release load";
            assert_eq!(trees(&spans), [whole]);
            assert!(spans.iter().all(|span| span.status == Status::Unset));
        }
        assert!(!service.log().contains("not exported"));
        for node in nodes {
            let _ = node.shutdown(10 * SECOND).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_worker_and_the_next_start_are_one_trace() {
    let service = Service::start(Sampler::AlwaysOff, FILTER);
    let failing = service.rig.node("a").await.election("feed").lead(|_| async {
        sleep(5 * SECOND).await;
        Err::<(), _>("no room")
    });
    let failing = failing.await.unwrap();
    leads(&failing).await;
    let _standby = elect(&service.rig.node("b").await).await;
    service.spans_after(1).await;
    assert_eq!(trees(&service.spans_after(10).await), ["lease.acquire lease.release term.end term.start"]);
}

#[tokio::test(start_paused = true)]
async fn a_standby_leaves_the_trace_of_its_start_and_reports_the_outage_before_its_takeover() {
    let service = Service::start(Sampler::AlwaysOn, FILTER);
    let (a, faults_of_a) = service.rig.faulty_node("a").await;
    let (b, faults_of_b) = service.rig.faulty_node("b").await;
    let _elections = [elect(&a).await, elect(&b).instrument(info_span!("deploy")).await];
    for faults in [&faults_of_a, &faults_of_b] {
        faults.everything(&Fault::Error(StoreErrorKind::Unreachable));
    }
    sleep(30 * SECOND).await;
    faults_of_b.heal();
    let mut spans = service.spans_after(10).await;
    let deploy = named(&spans, "deploy").clone();
    let takeover = named(&spans, "lease.takeover").clone();
    spans.retain(|span| span.span_context.trace_id() == takeover.span_context.trace_id());
    assert_eq!(trees(&spans), ["lease.acquire lease.takeover term.start"]);
    assert!(links_to(named(&spans, "lease.acquire"), &deploy));
    assert_eq!(attribute(&takeover, "store_error"), "unreachable");
    assert!(
        (30_000..40_000).contains(&attribute(&takeover, "unseen_ms").parse::<u32>().unwrap()),
        "{takeover:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_returns_after_an_outage_links_to_its_loss() {
    let service = Service::start(Sampler::AlwaysOff, FILTER);
    let (node, faults) = service.rig.faulty_node("a").await;
    let _election = elect(&node).await;
    service.spans_after(1).await;
    faults.everything(&Fault::Error(StoreErrorKind::Unreachable));
    sleep(30 * SECOND).await;
    faults.heal();
    let spans = service.spans_after(10).await;
    assert_eq!(trees(&spans).len(), 2, "{:?}", trees(&spans));
    let takeover = named(&spans, "lease.takeover");
    assert!(links_to(takeover, named(&spans, "lease.lost")));
    assert!(
        (24_000..35_000).contains(&attribute(takeover, "unseen_ms").parse::<u32>().unwrap()),
        "{takeover:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_wait_tells_its_outcome_and_who_was_in_the_way() {
    let service = Service::start(Sampler::AlwaysOn, FILTER);
    let a = service.rig.node("a").await;
    let b = service.rig.node("b").await;
    for (node, is_shared) in [(&a, false), (&b, false), (&a, true), (&b, true)] {
        let expect = async |outcome: &str, holder: &str| {
            let wait = named(&service.spans_after(1).await, "lease.wait").clone();
            let told = [attribute(&wait, "outcome"), attribute(&wait, "holder")];
            assert_eq!(told, [outcome, holder], "{wait:?}");
            assert_eq!(wait.status, Status::Unset);
            wait
        };
        let lease = || if is_shared { node.lease("stock").shared() } else { node.lease("stock") };
        tokio::spawn(a.lease("stock").hold(|_| sleep(20 * SECOND)));
        expect("granted", "").await;
        lease().wait(3 * SECOND).hold(|_| async {}).await.unwrap_err();
        assert_eq!(expect("timed-out", "a").await.links.len(), usize::from(node.replica() == a.replica()));
        timeout(SECOND, lease().hold(|_| async {})).await.unwrap_err();
        expect("cancelled", "a").await;
        let _ = lease().hold(|_| async {}).await.unwrap();
        assert_eq!(expect("granted", "a").await.links.len(), 1);
    }
    let (node, faults) = service.rig.faulty_node("c").await;
    faults.everything(&Fault::Error(StoreErrorKind::Unreachable));
    node.lease("stock").wait(3 * SECOND).hold(|_| async {}).await.unwrap_err();
    assert_eq!(attribute(named(&service.spans_after(1).await, "lease.wait"), "error.type"), "unreachable");
}

#[tokio::test(start_paused = true)]
async fn our_events_cut_the_errors_that_they_quote() {
    let service = Service::start(Sampler::AlwaysOn, FILTER);
    let node = service.rig.node("a").await;
    let hold = node.lease("stock").hold(|_| async { Err::<(), _>("é".repeat(100_000)) });
    hold.instrument(info_span!("request")).await.unwrap_err();
    assert!(service.log().contains('é') && service.log().len() < 10_000);

    let error = "é".repeat(1000);
    info_span!("turn").in_scope(|| {
        tracing::warn!(target: "leasehold::entity", error, "{error}");
        tracing::warn!(target: "shop", error, "{error}");
    });
    let spans = service.spans_after(1).await;
    let longest = named(&spans, "turn").events.iter().map(|event| {
        event.attributes.iter().map(|pair| pair.value.as_str().len()).fold(event.name.len(), usize::max)
    });
    assert_eq!(Vec::from_iter(longest), [1023, 2000]);
}

#[tokio::test(start_paused = true)]
async fn a_filter_that_drops_our_spans_is_reported_once() {
    let service = Service::start(Sampler::AlwaysOn, "warn,shop=info");
    let _elections = [elect(&service.rig.node("a").await).await, elect(&service.rig.node("b").await).await];
    assert_eq!(service.log().matches("leasehold=info").count(), 1, "{}", service.log());
}

#[tokio::test(start_paused = true)]
async fn metrics_go_to_the_provider_of_the_service_and_the_probes_still_answer() {
    let registry = prometheus::Registry::new();
    let reader = opentelemetry_prometheus::exporter().with_registry(registry.clone()).build().unwrap();
    let provider = SdkMeterProvider::builder().with_reader(reader).build();
    let rig = Rig::start(Telemetry::builder("shop").external_metrics(&provider).prometheus(crate::rig::ANY));
    let _election = elect(&rig.node("a").await).await;
    assert_eq!(crate::rig::scrape(rig.page(), "/leader/feed").0, 200);
    assert_eq!(rig.metrics_after(SECOND).await, "");
    drop(rig);
    let page = prometheus::TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
    for name in ["leasehold_leader", "leasehold_transitions_total"] {
        assert_eq!(crate::rig::value(&page, name, &[("lease", "feed")]), Some(1.0), "{page}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_hold_and_its_work_are_in_their_request_even_below_a_span_that_only_the_log_has() {
    for of_log in [FILTER, "debug,ractor=off"] {
        let service = Service::with_filters(Sampler::AlwaysOn, FILTER, Some(of_log));
        let node = service.rig.node("a").await;
        for lease in [node.lease("stock"), node.lease("stock").and("till")] {
            let hold = lease.hold(|_| async { info_span!("sell").in_scope(|| tracing::info!("sold")) });
            let request = async { hold.instrument(debug_span!("handler")).await };
            drop(request.instrument(info_span!("request")).await.unwrap());
            let trees = trees(&service.spans_after(1).await);
            assert!(trees.len() == 1 && trees[0].ends_with("lease.wait request sell"), "{of_log}: {trees:?}");
        }
        let log = service.log();
        assert_eq!(
            log.lines().filter(|line| line.contains("sold") && line.contains("request")).count(),
            2,
            "{log}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_loop_that_begins_in_a_change_is_soon_sampled_like_other_work() {
    let service = Service::start(Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(0.1))), FILTER);
    let leader = elect(&service.rig.node("a").await).await;
    let read =
        || async { (0..3000).for_each(|_| drop(info_span!("round"))) }.instrument(info_span!("reader"));
    let _standby = service.rig.node("b").await.election("feed").warm_up(read).campaign().await.unwrap();
    service.spans_after(1).await;
    leader.hand_off(To::Anyone, 10 * SECOND, "a deploy").await.unwrap();
    let spans = service.spans_after(1).await;
    // About 255 are forced, and 275 sampled. The bounds are ten standard deviations away.
    let rounds = spans.iter().filter(|span| span.name == "round").count();
    assert!((370..690).contains(&rounds), "{rounds}");
    for step in ["handoff.quiesce", "handoff.commit", "lease.release", "handoff.assume", "handoff.confirm"] {
        named(&spans, step);
    }
}

/// It has a process of its own, because `tracing` enables a span if any subscriber of the process may want it.
#[test]
fn an_idle_layer_enables_nothing_and_disables_nothing() {
    let mut host = Process::spawn(&mut Process::role("external::role_of_a_host")).unwrap();
    assert!(host.blocking_exit(PATIENCE).success(), "{}", host.report());
}

#[test]
#[ignore = "a role that another test runs as a process"]
fn role_of_a_host() {
    if !is_role("external::role_of_a_host") {
        return;
    }
    let telemetry = Telemetry::builder("shop").external_traces().start().unwrap();
    let filter = || "info,other=trace".parse::<Targets>().unwrap();
    let check = || assert!(debug_span!("rejected").is_disabled() && !info_span!("wanted").is_disabled());
    let registry = tracing_subscriber::registry;
    with_default(registry().with(fmt::layer().with_filter(filter())).with(telemetry.layer()), check);
    with_default(registry().with(telemetry.layer()).with(fmt::layer().with_filter(filter())), check);
    with_default(registry().with(filter()).with(fmt::layer()).with(telemetry.layer()), check);
    with_default(registry().with(telemetry.layer()).with(fmt::layer()).with(filter()), check);
    with_default(fmt().finish().with(telemetry.layer()), check);
}
