//! The spans and metrics of opened resources.

use crate::{
    rig::{Rig, SECOND, leads, scrape, value},
    traces::{named, traced},
};
use leasehold::{
    Fence, FencedError, Mark, Stale, Term, Writer,
    handoff::To,
    resource::{Access, Resource},
};
use leasehold_testkit::steps::PATIENCE;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};
use tracing::{Callsite, Level, Metadata, level_filters::LevelFilter, metadata::Kind};
use tracing_subscriber::{Layer, layer::SubscriberExt};

struct Sink;

impl Resource for Sink {
    type Handle = Access;

    async fn open(&self, access: Access) -> Result<Access, FencedError> {
        Ok(access)
    }
}

async fn write_once(term: Term) -> Result<(), FencedError> {
    term.open("ledger", Sink).await?.request().await?.send(async { Ok(()) }).await?;
    term.quiescing().await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_trace_of_a_handoff_reaches_from_the_last_write_to_the_opening() {
    let (collector, rig, _subscribed) = traced();
    let first = rig.node("a").await.election("feed").lead(write_once).await.unwrap();
    leads(&first).await;
    let _second = rig.node("b").await.election("feed").lead(write_once).await.unwrap();
    tokio::time::sleep(SECOND).await;
    first.hand_off(To::Anyone, 20 * SECOND, "testing").await.unwrap();
    tokio::time::sleep(SECOND).await;
    rig.telemetry.shutdown_blocking(PATIENCE).unwrap();

    let spans = collector.spans();
    let [handoff] = named(&spans, "handoff")[..] else { panic!("{spans:#?}") };
    for step in ["fence.last_write", "lease.release", "lease.acquire", "fence.open"] {
        assert!(named(&spans, step).iter().any(|span| span.trace == handoff.trace), "{step}: {spans:#?}");
    }
}

fn query_event() -> &'static Metadata<'static> {
    tracing::callsite!(name: "query", kind: Kind::EVENT, target: "sqlx::query", level: Level::DEBUG, fields:)
        .metadata()
}

fn refuse(writer: impl Writer) {
    let stale = Stale { presented: Fence::FIRST, highest: Fence::new(41).unwrap() };
    // Before each answer, sqlx asks through `log` whether an event is enabled, and then emits none.
    tracing::dispatcher::get_default(|subscriber| subscriber.enabled(query_event()));
    writer.refused(&Mark::new("ledger", "feed").unwrap(), stale);
}

async fn refusals(rig: &Rig) -> Option<f64> {
    value(&rig.metrics_after(SECOND).await, "leasehold_fence_refusals_total", &[("resource", "ledger")])
}

#[tokio::test(start_paused = true)]
async fn the_refusal_of_a_term_is_counted_without_a_log() {
    let rig = Rig::with_page();
    let guard = rig.node("a").await.lease("feed").acquire().await.unwrap();
    refuse(guard.term());
    assert_eq!(refusals(&rig).await, Some(1.0));
}

#[tokio::test(start_paused = true)]
async fn each_refusal_is_counted_once_beside_a_filtered_log() {
    let rig = Rig::with_page();
    let log = tracing_subscriber::fmt::layer().with_writer(std::io::sink).with_filter(LevelFilter::INFO);
    let subscriber = tracing_subscriber::registry().with(rig.telemetry.layer()).with(log);
    let _subscribed = tracing::subscriber::set_default(subscriber);
    let guard = rig.node("a").await.lease("feed").acquire().await.unwrap();
    refuse(guard.term());
    refuse(guard.term().fence());
    assert_eq!(refusals(&rig).await, Some(2.0));
}

struct Refusing(Arc<AtomicBool>);

impl Resource for Refusing {
    type Handle = Access;

    async fn open(&self, access: Access) -> Result<Access, FencedError> {
        Ok(access)
    }

    async fn probe(&self) -> Result<(), FencedError> {
        if self.0.load(Relaxed) { Err(FencedError::unknown("login refused")) } else { Ok(()) }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_cannot_use_its_resource_shows_that_in_its_gauge_and_its_probe() {
    let rig = Rig::with_page();
    let is_refusing = Arc::new(AtomicBool::new(true));
    let switch = is_refusing.clone();
    let election = rig.node("a").await.election("feed").lead(move |term| {
        let resource = Refusing(switch.clone());
        async move {
            let _ledger = term.open("ledger", resource).await;
            term.quiescing().await;
        }
    });
    let _election = election.await.unwrap();
    let labels = [("lease", "feed"), ("cause", "database")];
    assert_eq!(value(&rig.metrics_after(10 * SECOND).await, "leasehold_unfit", &labels), Some(1.0));
    let (status, text) = scrape(rig.page(), "/healthz");
    assert!(status == 200 && text.contains("cannot use the resource ledger"), "{status} {text}");

    is_refusing.store(false, Relaxed);
    assert_eq!(value(&rig.metrics_after(3 * SECOND).await, "leasehold_unfit", &labels), None);
    assert_eq!(scrape(rig.page(), "/healthz").1, "ok\n");
}
