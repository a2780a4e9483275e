//! A store's password is told to nobody, with everything on.

use crate::scrape::{ANY, DEADLINE, scrape};
use leasehold::Term;
use leasehold::{
    Node,
    observe::{Event, Measurement},
};
use leasehold_otel::Telemetry;
use leasehold_testkit::{collector::Collector, redis::Redis};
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
    let url = server.url();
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
    let panicked = node.lease("feed").hold(async move |term: Term| -> () { panic!("{knows} {term:?}") });
    heard.hear(&panicked.await.map(|held: leasehold::Finished<()>| held.lost));
    // And what fails, fails in words.
    let (tell, holds) = tokio::sync::oneshot::channel();
    let cut_off = node.lease("feed").ttl(Duration::from_secs(1)).hold(|_| async move {
        tell.send(()).unwrap();
        std::future::pending::<()>().await;
    });
    let kill = async {
        holds.await.unwrap();
        server.kill().await;
    };
    let (lost, ()) = tokio::time::timeout(DEADLINE, async { tokio::join!(cut_off, kill) }).await.unwrap();
    heard.hear(&lost.map(|held| held.lost));
    heard.hear(&leasehold::connect(&url).await.map(|_| ()));
    heard.hear(&(&telemetry, node.shutdown(Duration::from_secs(1)).await));
    let (_, metrics) = scrape(page, "/metrics");
    heard.hear(&telemetry.shutdown(DEADLINE).await);

    let heard = String::from_utf8_lossy(&heard.0.lock().unwrap()).into_owned();
    assert!(heard.contains("lease.acquire") && heard.contains("Panicked"), "everything is on: {heard}");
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
