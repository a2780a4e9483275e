//! Traces and metrics, as a collector receives them.

use crate::{
    agent::{Agent, Agents, World},
    cart::{Cart, Msg, Then},
    cluster::{Cluster, MINUTE, SECOND, add, group, items, network},
};
use leasehold::{BoxError, observe::Measurement};
use leasehold_entity::{Entities, Entity, Host, Replica, Run, Task, Turn};
use leasehold_otel::Telemetry;
use leasehold_service::{call, protocol};
use leasehold_testkit::{
    collector::Collector,
    process::{Process, is_role},
    steps::eventually,
};
use serde::{Deserialize, Serialize};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::sleep;
use tracing::{Instrument, info_span};
use tracing_subscriber::prelude::*;

const ROLE: &str = "telemetry::role_of_traced";
const CHAIN: &str = "telemetry::role_of_chain";
const OWN_PROVIDER: &str = "telemetry::role_of_own_provider";
const OWN_SUBSCRIBER: &str = "telemetry::role_of_own_subscriber";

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
    let storage = cluster.storage().await;
    let a = cluster.serve(node, &storage, |host| host.keep_history(MINUTE)).await;
    let cart = a.carts.key("secret-key");
    add(&cart.once("secret-id"), "secret-item").instrument(info_span!("checkout")).await.unwrap();
    add(&cart.once("secret-id"), "secret-item").await.unwrap();
    call!(cart, Msg::Try, Then::Fail).unwrap_err();
    cart.tell(Msg::SetAlarm(Duration::ZERO, Vec::new())).await.unwrap();
    eventually("the alarm has run", async || items(&cart).await.len() == 2).await;
    eventually("the cache is reported", async || cache.get().0 == 1).await;
    let entries = storage.history::<Cart>("secret-key").after::<()>(0, 9).await.unwrap();
    assert_eq!(entries.iter().map(|entry| &*entry.trigger).collect::<Vec<_>>(), ["call", "call", "alarm"]);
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
    assert!(spans.iter().all(|span| span.error.is_some() == span.attributes.contains_key("error.type")));
    assert!(!collector.has_seen("secret"));
    assert_eq!(entries[0].trace_id.as_ref(), Some(&turn.trace));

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

#[derive(Default, Serialize, Deserialize)]
struct Relay;

/// Each step causes the next.
#[derive(Serialize, Deserialize)]
enum Step {
    Call(String),
    Message(String),
    Result(String),
    Timer(String),
    Poison(String),
}

protocol!(Step, name = "relay");

impl Entity for Relay {
    const KIND: &str = "relay";
    type Protocol = Step;
    type Shared = ();

    async fn handle(&mut self, step: Step, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        // As a loop of casts would, which begins here.
        std::mem::forget(tracing::Span::current());
        match step {
            Step::Call(body) => turn.send::<Self>("secret-receiver", Step::Message(body)),
            Step::Message(body) => turn.start("secret-task", Echo(body)),
            Step::Result(body) => turn.timer("secret-timer", SECOND, Step::Timer(body)),
            Step::Timer(body) => turn.send::<Self>("secret-sender", Step::Poison(body)),
            Step::Poison(_) => return Err("poison".into()),
        }
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
struct Echo(String);

impl Task for Echo {
    const KIND: &str = "echo";
    type Entity = Relay;

    async fn run(self, _: &Run<Relay>) -> Result<Step, BoxError> {
        std::mem::forget(tracing::Span::current());
        Ok(Step::Result(self.0))
    }
}

#[tokio::test]
async fn a_chain_of_messages_is_one_trace_and_timers_and_retries_link_to_it() {
    let mut traced = Process::spawn(&mut Process::role(CHAIN)).unwrap();
    assert!(traced.exit(2 * MINUTE).await.success(), "{}", traced.report());
}

#[tokio::test(start_paused = true)]
#[ignore = "a process that another test starts"]
async fn role_of_chain() {
    if !is_role(CHAIN) {
        return;
    }
    let collector = Collector::start().unwrap();
    let telemetry = Telemetry::builder("test").otlp(collector.url()).start().unwrap();
    tracing_subscriber::registry().with(telemetry.layer()).init();
    let cluster = Cluster::memory().await;
    let node = telemetry.observe(cluster.builder("a")).start().await.unwrap();
    let (network, host) = (network(&node).await, cluster.storage().await.host::<Relay>(()));
    let _shards =
        host.task::<Echo>().max_failures(2).serve(&network, group(&node, "relays", 1)).await.unwrap();
    let sender = Entities::<Step>::new(&network, "relays", 1).unwrap().key("secret-sender");
    sender.tell(Step::Call("secret-body".into())).await.unwrap();
    let set = |host: Host<Agent>| host.keys_in_spans(true);
    let agents = Agents::serve(node, network.clone(), cluster.storage().await, &World::new(0), set).await;
    agents.tell("shown", []).await.unwrap();
    sleep(20 * SECOND).await;
    telemetry.shutdown_blocking(MINUTE).unwrap();
    assert!(!collector.has_seen("secret"));

    let mut spans = collector.spans();
    spans.retain(|span| ["entity.turn", "entity.task"].contains(&&*span.name));
    let with_key: Vec<_> = spans.extract_if(.., |span| span.attributes.contains_key("key")).collect();
    assert_eq!(with_key.iter().map(|span| &span.attributes["key"]).collect::<Vec<_>>(), ["shown"]);
    spans.sort_by_key(|span| span.began);
    let steps = spans.iter().map(|span| span.attributes.get("trigger").unwrap_or(&span.name));
    let wanted = ["call", "message", "entity.task", "result", "timer", "message", "message"];
    assert_eq!(steps.collect::<Vec<_>>(), wanted);
    let [call, message, task, result, timer, poison, retry] = &spans[..] else { unreachable!() };
    for (parent, child) in [(call, message), (message, task), (task, result), (timer, poison)] {
        assert_eq!((&child.trace, &child.parent), (&parent.trace, &parent.id), "{child:?}");
    }
    for (cause, root) in [(result, timer), (timer, retry)] {
        let link = (cause.trace.clone(), cause.id.clone());
        assert!(root.parent.is_empty() && root.links.contains(&link), "{root:?}");
    }

    let points = collector.points();
    let point = |name: &str, (label, value): (&str, &str)| {
        let name = format!("leasehold.entity.{name}");
        points.iter().find(|point| point.name == name && point.labels[label] == value).expect(&name)
    };
    let deliveries = ["message", "timer", "result"].map(|of| point("delivery.delay", ("trigger", of)).count);
    assert_eq!(deliveries, [3, 1, 1]);
    let runs = point("task.duration", ("task", "echo"));
    assert_eq!((&*runs.labels["outcome"], runs.count), ("ok", 1));
    let gauges =
        ["backlog", "backlog.age", "dead_letters"].map(|name| point(name, ("lease", "relays")).value as u64);
    assert_eq!(gauges, [0, 0, 1]);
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

#[tokio::test]
async fn a_service_with_its_own_subscriber_keeps_its_log_and_exports_its_spans_and_ours() {
    let collector = Collector::start().unwrap();
    let mut command = Process::role(OWN_SUBSCRIBER);
    command.env("OTEL_EXPORTER_OTLP_ENDPOINT", collector.url());
    command.env("LEASEHOLD_STORE", "memory:").env("LEASEHOLD_DATABASE", "memory:");
    let mut service = Process::spawn(&mut command).unwrap();
    service.line("its own line", MINUTE).await;
    assert!(service.exit(MINUTE).await.success(), "{}", service.report());
    collector.wait_for("the spans of the service and of its lease", |spans| {
        ["checkout", "lease.acquire"].iter().all(|name| spans.iter().any(|span| span.name == *name))
    });
}

#[tokio::test]
#[ignore = "a process that another test starts"]
async fn role_of_own_subscriber() {
    if !is_role(OWN_SUBSCRIBER) {
        return;
    }
    let install = |telemetry: &Telemetry| {
        // This log goes to standard output, and ours would go to standard error.
        let log = tracing_subscriber::fmt::layer();
        tracing_subscriber::registry().with(log).with(telemetry.layer()).try_init()
    };
    let replica = Replica::from_env_with_subscriber("shop", install).await.unwrap();
    info_span!("checkout").in_scope(|| tracing::info!("its own line"));

    let second = leasehold_service::Replica::from_env_with_subscriber("shop", install).await;
    assert!(second.unwrap_err().to_string().contains("already been set"));

    let election = replica.node.election("l").lead(|term| async move {
        term.quiescing().await;
    });
    let election = election.await.unwrap();
    eventually("it leads", async || election.leading().is_some()).await;
    let _ = replica.run(|_| async {}).await.unwrap();
}

#[tokio::test]
async fn a_replica_uses_the_providers_of_its_service_and_leaves_them_running() {
    let mut command = Process::role(OWN_PROVIDER);
    command.env("LEASEHOLD_STORE", "memory:").env("LEASEHOLD_DATABASE", "memory:");
    let mut service = Process::spawn(&mut command).unwrap();
    assert!(service.exit(MINUTE).await.success(), "{}", service.report());
}

#[tokio::test]
#[ignore = "a process that another test starts"]
async fn role_of_own_provider() {
    if !is_role(OWN_PROVIDER) {
        return;
    }
    let collector = Collector::start().unwrap();
    // It observes no node, and only stands for the service's SDK.
    let own = Telemetry::builder("shop").otlp(collector.url()).start().unwrap();
    tracing_subscriber::registry().with(own.layer()).init();
    let setup = Telemetry::builder("shop").external_traces().external_metrics(own.meter_provider().unwrap());
    let replica = Replica::from_env_with_telemetry("shop", setup.start().unwrap()).await.unwrap();
    let election = replica.node.election("l").lead(|term| async move { _ = term.quiescing().await });
    let election = election.await.unwrap();
    eventually("it leads", async || election.leading().is_some()).await;
    let _ = replica.run(|_| async {}).await.unwrap();
    own.shutdown(MINUTE).await.unwrap();

    let spans = collector.spans();
    let trace_of = |name| &spans.iter().find(|span| span.name == name).expect(name).trace;
    assert_eq!(trace_of("lease.release"), trace_of("handoff"));
    assert!(collector.points().iter().any(|point| point.name == "leasehold.transitions"));
}
