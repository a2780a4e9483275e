//! A store's password is told to nobody, with everything on.

use crate::rig::{ANY, scrape};
use leasehold::Term;
use leasehold::{
    Node,
    observe::{Event, Measurement},
};
use leasehold_otel::Telemetry;
use leasehold_testkit::{
    collector::Collector,
    redis::Redis,
    steps::{PATIENCE, TTL, eventually, within},
};
use std::{
    io,
    sync::{Arc, Mutex},
    time::Duration,
};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::layer::SubscriberExt;

const CANARY: &str = "canary-5ecre7";

/// All that was written anywhere.
#[derive(Clone, Default)]
struct Heard(Arc<Mutex<Vec<u8>>>);

impl io::Write for Heard {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Heard {
    fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock().unwrap()).into_owned()
    }

    fn hear(&self, told: &dyn std::fmt::Debug) {
        self.0.lock().unwrap().extend(format!("{told:?}\n").into_bytes());
    }
}

#[tokio::test]
async fn a_canary_in_a_stores_url_is_in_no_log_span_metric_event_or_panic() {
    let (collector, heard) = (Collector::start().unwrap(), Heard::default());
    // A collector may want a password, too.
    let guarded = collector.url().replace("http://", &format!("http://user:{CANARY}@"));
    let telemetry = Telemetry::builder("test").otlp(guarded).prometheus(ANY).level(LevelFilter::TRACE);
    let telemetry = telemetry.every(Duration::from_millis(50)).start().unwrap();
    let page = telemetry.metrics_address().unwrap();
    let writer = heard.clone();
    let log = tracing_subscriber::fmt::layer().with_writer(move || writer.clone());
    let log = log.with_span_events(tracing_subscriber::fmt::format::FmtSpan::CLOSE);
    let subscriber = tracing_subscriber::registry().with(telemetry.layer()).with(log);
    let _subscribed = tracing::subscriber::set_default(subscriber);

    let mut server = Redis::new().password(CANARY).start().await.unwrap();
    let url = format!("{}?response_timeout=30s", server.url());
    assert!(url.contains(CANARY), "the URL holds the password");
    let store = leasehold::connect(&url).await.unwrap();
    let (events, measurements) = (heard.clone(), heard.clone());
    let node = telemetry.observe(Node::builder(store));
    heard.hear(&node);
    let node = node
        .observe(move |event: &Event| events.hear(event))
        .measure(move |measurement: &Measurement<'_>| measurements.hear(measurement));
    let node = node.start().await.unwrap();
    // The panic's words are the worker's own, and say what it can know.
    let knows = format!("{node:?} {:?}", node.store());
    let lease = |name| node.lease(name).ttl(TTL).renew_every(Duration::from_millis(50));
    let panicked = lease("panics").hold(async move |term: Term| -> () { panic!("{knows} {term:?}") });
    heard.hear(&panicked.await.map(|held: leasehold::Finished<()>| held.lost));
    // A loss, and then the failures of a server that is gone.
    let store = node.store().clone();
    let lost = lease("lost").hold(async move |term: Term| {
        drop(store.force_release(term.name(), term.replica(), "testing").await);
        std::future::pending::<()>().await;
    });
    heard.hear(&within(lost).await.unwrap_err());
    let (begin, begun) = tokio::sync::oneshot::channel();
    let cut_off = tokio::spawn(lease("cut-off").hold(async move |_: Term| {
        begin.send(()).unwrap();
        std::future::pending::<()>().await;
    }));
    within(begun).await.unwrap();
    server.kill().await;
    eventually("a renewal fails", async || heard.text().contains("Jeopardy")).await;
    heard.hear(&leasehold::connect(&url).await.map(|_| ()));
    // The release fails, and is repeated until this time is over.
    heard.hear(&(&telemetry, node.shutdown(Duration::from_secs(1)).await));
    heard.hear(&within(cut_off).await.unwrap());
    let (_, metrics) = scrape(page, "/metrics");
    heard.hear(&telemetry.shutdown(PATIENCE).await);

    let heard = heard.text();
    assert!(
        heard.contains("lease.acquire") && heard.contains("lease panics panicked"),
        "everything is on: {heard}"
    );
    assert!(!collector.spans().is_empty() && collector.has_seen("leasehold.renewal"));
    for (place, found) in
        [("a log or an event", heard.contains(CANARY)), ("a metric", metrics.contains(CANARY))]
    {
        assert!(
            !found,
            "in {place}: {}",
            heard.lines().find(|line| line.contains(CANARY)).unwrap_or_default()
        );
    }
    assert!(!collector.has_seen(CANARY), "in what the collector got");
}
