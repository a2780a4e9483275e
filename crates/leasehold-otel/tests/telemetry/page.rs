//! What Prometheus and a load balancer read.

use crate::scrape::{ANY, scrape};
use leasehold::{MemoryStore, Node};
use leasehold_otel::{SetupError, Telemetry};
use leasehold_testkit::steps::ok;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// A follower serves requests as a leader does: whether it leads is no part of its readiness.
#[tokio::test]
async fn readiness_is_what_the_service_says_and_not_who_leads() {
    let serving = Arc::new(AtomicBool::new(false));
    let asked = serving.clone();
    let telemetry = Telemetry::builder("test").prometheus(ANY).ready(move || asked.load(Ordering::Relaxed));
    let telemetry = telemetry.start().unwrap();
    let page = telemetry.metrics_address().unwrap();
    assert_eq!(scrape(page, "/healthz"), (200, "ok\n".to_owned()));
    assert_eq!(scrape(page, "/readyz").0, 503);
    serving.store(true, Ordering::Relaxed);
    assert_eq!(scrape(page, "/readyz"), (200, "ready\n".to_owned()));

    let store = Arc::new(MemoryStore::default());
    let nodes = [telemetry.observe(Node::builder(store.clone())), telemetry.observe(Node::builder(store))];
    let [holder, waiter] = nodes;
    let (holder, waiter) = (holder.start().await.unwrap(), waiter.start().await.unwrap());
    let lease = waiter.lease("feed");
    let both_are_told = holder.lease("feed").hold(move |_| async move {
        let waiting = tokio::spawn(lease.hold(|_| async {}));
        loop {
            let (status, roles) = scrape(page, "/readyz");
            assert_eq!(status, 200);
            if roles.contains("leads feed") && roles.contains("waits for feed") {
                return ok(waiting);
            }
            tokio::task::yield_now().await;
        }
    });
    assert_eq!(scrape(page, "/leader").0, 503, "nobody leads yet");
    assert!(both_are_told.await.unwrap().output.await.unwrap().is_ok());
    assert_eq!(scrape(page, "/").0, 404);
}

/// For a load balancer that sends requests to the leader.
#[tokio::test]
async fn whoever_asks_for_the_leader_is_answered_by_the_leader_alone() {
    let telemetry = Telemetry::builder("test").prometheus(ANY).start().unwrap();
    let page = telemetry.metrics_address().unwrap();
    let asked = move || ["/leader", "/leader/team/feed", "/leader/other"].map(|path| scrape(page, path).0);
    let node = telemetry.observe(Node::builder(Arc::new(MemoryStore::default()))).start().await.unwrap();
    assert_eq!(asked(), [503; 3]);
    let led = node.lease("team/feed").hold(move |_| async move { ok(asked()) });
    assert_eq!(led.await.unwrap().output, [200, 200, 503]);
    assert_eq!(asked(), [503; 3], "released");
}

#[tokio::test]
async fn a_leader_is_found_beyond_the_limit_of_labels() {
    let telemetry = Telemetry::builder("test").prometheus(ANY).lease_names(1).start().unwrap();
    let page = telemetry.metrics_address().unwrap();
    let asked = move || ["/leader", "/leader/second", "/leader/other"].map(|path| scrape(page, path).0);
    let node = telemetry.observe(Node::builder(Arc::new(MemoryStore::default()))).start().await.unwrap();
    let _ = node.lease("first").hold(|_| async {}).await.unwrap();
    let led = node.lease("second").hold(move |_| async move { ok((asked(), scrape(page, "/metrics").1)) });
    let (statuses, metrics) = led.await.unwrap().output;
    assert_eq!(statuses, [200, 200, 503]);
    assert!(!metrics.contains("\"second\""), "{metrics}");
    assert_eq!(asked(), [503; 3], "released");
}

#[test]
fn an_address_that_is_taken_is_named() {
    let telemetry = Telemetry::builder("test").prometheus(ANY).start().unwrap();
    let taken = telemetry.metrics_address().unwrap();
    let error = Telemetry::builder("test").prometheus(taken).start().unwrap_err();
    assert!(matches!(error, SetupError::Bind { .. }));
    assert!(error.to_string().contains(&taken.to_string()), "{error}");
}
