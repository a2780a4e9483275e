//! Traces and metrics, as a collector receives them.

use crate::{
    cart::{Msg, Then},
    cluster::{Cluster, MINUTE, SECOND, add, items},
};
use leasehold::observe::Measurement;
use leasehold_otel::Telemetry;
use leasehold_service::call;
use leasehold_testkit::{
    collector::Collector,
    process::{Process, is_role},
    steps::eventually,
};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::sleep;
use tracing::{Instrument, info_span};
use tracing_subscriber::prelude::*;

const ROLE: &str = "telemetry::role_of_traced";

/// In a process of its own, because it needs the global subscriber.
#[tokio::test]
async fn a_call_is_one_trace_that_is_linked_to_its_commit_and_turns_are_counted() {
    let mut traced = Process::spawn(&mut Process::role(ROLE)).unwrap();
    assert!(traced.exit(2 * MINUTE).await.success(), "{}", traced.report());
}

#[tokio::test]
#[ignore = "a process that another test starts"]
async fn role_of_traced() {
    if !is_role(ROLE) {
        return;
    }
    let collector = Collector::start().unwrap();
    let telemetry = Telemetry::builder("test").otlp(collector.url()).start().unwrap();
    tracing_subscriber::registry().with(telemetry.layer()).init();
    let (cluster, cache) = (Cluster::memory().await, CacheSize::default());
    let node = cache.observe(telemetry.observe(cluster.builder("a"))).start().await.unwrap();
    let a = cluster.serve(node, &cluster.storage().await, |host| host).await;
    let cart = a.carts.key("secret-key");
    add(&cart.once("secret-id"), "secret-item").instrument(info_span!("checkout")).await.unwrap();
    add(&cart.once("secret-id"), "secret-item").await.unwrap();
    call!(cart, Msg::Try, Then::Fail).unwrap_err();
    cart.tell(Msg::SetAlarm(Duration::ZERO, Vec::new())).await.unwrap();
    eventually("the alarm has run", async || items(&cart).await.len() == 2).await;
    eventually("the cache is reported", async || cache.get().0 == 1).await;
    telemetry.shutdown(MINUTE).await.unwrap();

    let spans = collector.spans();
    let child = |parent: &str, name| {
        spans.iter().find(|span| span.name == name && span.parent == parent).expect(name)
    };
    let checkout = child("", "checkout");
    let turn = child(&child(&child(&checkout.id, "cart/Add").id, "cart/Add").id, "entity.turn");
    assert_eq!(["kind", "trigger", "outcome"].map(|key| &*turn.attributes[key]), ["cart", "call", "changed"]);
    let commit = spans.iter().find(|span| span.id == turn.links[0].1).unwrap();
    assert!(commit.name == "entity.commit" && commit.began <= turn.ended, "{commit:?}");
    assert_eq!(child("", "entity.turn").attributes["trigger"], "alarm");
    assert!(!collector.has_seen("secret"));

    let points = collector.points();
    let of = |name: &'static str| points.iter().filter(move |point| point.name == name);
    let turns = |outcome| {
        of("leasehold.entity.turn.duration").filter(move |point| point.labels["outcome"] == outcome)
    };
    assert_eq!(
        ["changed", "repeated", "failed"].map(|outcome| turns(outcome).map(|point| point.count).sum::<u64>()),
        [3, 1, 1]
    );
    assert!(of("leasehold.call.duration").any(|point| point.labels["outcome"] == "failed"));
    assert!(
        of("leasehold.entity.commit.turns")
            .chain(of("leasehold.entity.commit.duration"))
            .filter(|point| point.count >= 5)
            .count()
            == 2
    );
    assert_eq!(
        of("leasehold.entity.alarm.delay")
            .map(|point| (&*point.labels["lease"], point.count))
            .collect::<Vec<_>>(),
        [("carts", 1)]
    );
    assert_eq!(of("leasehold.entity.loads").map(|point| point.value as u64).collect::<Vec<_>>(), [1]);
}

/// The entities and the bytes in the cache, and the reads so far.
#[derive(Clone, Default)]
struct CacheSize(Arc<Mutex<(i64, i64, u64)>>);

impl CacheSize {
    fn observe(&self, node: leasehold::NodeBuilder) -> leasehold::NodeBuilder {
        let sums = self.0.clone();
        node.measure(move |measurement| {
            if let Measurement::EntityCache { entities, bytes, loads, .. } = measurement {
                let mut sums = sums.lock().unwrap();
                *sums = (sums.0 + entities, sums.1 + bytes, sums.2 + loads);
            }
        })
    }

    fn get(&self) -> (i64, i64, u64) {
        *self.0.lock().unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn the_cache_keeps_the_latest_entities_within_its_limits_until_they_are_idle() {
    let (cluster, cache) = (Cluster::memory().await, CacheSize::default());
    let node = cache.observe(cluster.builder("a")).start().await.unwrap();
    let a = cluster
        .serve(node, &cluster.storage().await, |host| host.max_cached(10).max_cached_bytes(10_000))
        .await;
    let use_keys = async |keys: std::ops::Range<u32>, item: &str| {
        for key in keys {
            add(&a.carts.key(key.to_string()), item).await.unwrap();
        }
        sleep(2 * SECOND).await;
        cache.get()
    };
    assert!(matches!(use_keys(0..50, "tea").await, (10, _, 50)));
    assert!(matches!(use_keys(40..50, "milk").await, (10, _, 50)), "the latest are not read again");
    assert!(matches!(use_keys(0..10, &"x".repeat(2000)).await, (2, 8000..=10_000, 60)));
    sleep(2 * MINUTE).await;
    assert_eq!(cache.get(), (0, 0, 60));
    assert_eq!(items(&a.carts.key("40")).await, ["tea", "milk"]);
}
