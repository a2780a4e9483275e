//! Traces of real nodes, as a collector has them.

use crate::rig::{Rig, leads};
use leasehold::{
    Position,
    handoff::{Ending, To},
};
use leasehold_otel::Telemetry;
use leasehold_testkit::{
    collector::{Collector, Span},
    steps::{PATIENCE, within},
};
use std::{collections::HashSet, time::Duration};
use tracing::{Instrument, info_span, subscriber::DefaultGuard};
use tracing_subscriber::layer::SubscriberExt;

/// Telemetry for one thread, and so for one test.
pub(crate) fn traced() -> (Collector, Rig, DefaultGuard) {
    let collector = Collector::start().unwrap();
    let rig = Rig::start(Telemetry::builder("test").otlp(collector.url()));
    // A log beside it takes all there is: ractor's spans, too, which are open as long as their actors.
    let log = tracing_subscriber::fmt::layer().with_writer(std::io::sink);
    let subscriber = tracing_subscriber::registry().with(rig.telemetry.layer()).with(log);
    (collector, rig, tracing::subscriber::set_default(subscriber))
}

pub(crate) fn named<'a>(spans: &'a [Span], name: &str) -> Vec<&'a Span> {
    spans.iter().filter(|span| span.name == name).collect()
}

#[tokio::test(start_paused = true)]
async fn a_handoff_is_one_trace_over_both_replicas() {
    let (collector, rig, _subscribed) = traced();
    let mut elections = Vec::new();
    for id in ["a", "b"] {
        let node = rig.node(id).await;
        let election = node.election("feed").warm_up(|| async {}).lead(|term| async move {
            term.quiescing().await;
        });
        elections.push(election.await.unwrap());
        leads(&elections[0]).await;
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    let asked = info_span!("request");
    let handover = elections[0].hand_off(To::Anyone, Duration::from_secs(20), "testing");
    let handover = handover.instrument(asked).await.unwrap();
    assert!(matches!(handover.ending, Ending::Done { .. }), "{handover:?}");
    rig.telemetry.shutdown_blocking(PATIENCE).unwrap();

    let spans = collector.spans();
    let [request] = named(&spans, "request")[..] else { panic!("{spans:#?}") };
    let steps = [
        "handoff",
        "handoff.propose",
        "handoff.warm_up",
        "handoff.quiesce",
        "handoff.commit",
        "lease.release",
        "handoff.assume",
        "lease.acquire",
    ];
    for step in steps {
        assert!(named(&spans, step).iter().any(|span| span.trace == request.trace), "{step}: {spans:#?}");
    }
    let ids: HashSet<_> = spans.iter().map(|span| &span.id).collect();
    let hanging =
        |span: &&Span| span.trace == request.trace && span.id != request.id && !ids.contains(&span.parent);
    assert_eq!(spans.iter().find(hanging), None, "each span of it has its parent there");
}

/// B120: what a node was made in ends, though the node lives on; each term is a trace of its own.
#[tokio::test(start_paused = true)]
async fn a_request_that_starts_an_election_ends_at_once_and_its_terms_are_linked_not_nested() {
    const TERMS: usize = 20;
    let (collector, rig, _subscribed) = traced();
    let asked = info_span!("request");
    let (node, election) = async {
        let node = rig.node("a").await;
        let election = node.election("feed").lead(|_| std::future::pending::<()>()).await.unwrap();
        (node, election)
    }
    .instrument(asked)
    .await;
    let store = node.store().clone();
    for _ in 0..TERMS {
        leads(&election).await;
        let (lease, by) = ("feed".try_into().unwrap(), "operator".try_into().unwrap());
        drop(store.force_release(&lease, &by, "testing").await);
        let mut position = election.position();
        let left = position.wait_for(|position| !matches!(position, Position::Leading(_)));
        within(left).await.unwrap();
    }
    leads(&election).await;
    // All actors live still: what is open now is not sent.
    rig.telemetry.shutdown_blocking(PATIENCE).unwrap();

    let spans = collector.spans();
    let [request] = named(&spans, "request")[..] else { panic!("it is open: {:#?}", spans.len()) };
    let acquired: Vec<_> = spans
        .iter()
        .filter(|span| span.name == "lease.acquire" && span.attributes["outcome"] == "granted")
        .collect();
    assert_eq!(acquired.len(), TERMS + 1);
    let traces: HashSet<_> = acquired.iter().map(|span| &span.trace).collect();
    assert_eq!(traces.len(), TERMS + 1, "each term is a trace of its own");
    assert!(acquired[0].trace == request.trace && acquired[1..].iter().all(|span| span.parent.is_empty()));
    for pair in acquired.windows(2) {
        let links = &pair[1].links;
        assert!(
            links.iter().any(|(trace, _)| *trace == pair[0].trace),
            "linked to the one before: {links:?}"
        );
    }
    let lost = named(&spans, "lease.lost");
    assert!(lost.len() == TERMS && lost.iter().all(|span| !span.links.is_empty()), "{}", lost.len());
}
