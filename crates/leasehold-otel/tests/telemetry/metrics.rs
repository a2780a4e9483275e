//! Each metric of the catalogue, from a real node.

use crate::scrape::{ANY, DEADLINE, scrape, until, value};
use leasehold::{
    Election, Fence, MemoryStore, Node, Position, SharedStore,
    handoff::To,
    schedule::{AtMostOnce, Run},
    store::{LeaseStore, ManualClock, Moment},
};
use leasehold_otel::Telemetry;
use std::{sync::Arc, time::Duration};
use tracing::warn;
use tracing_subscriber::layer::SubscriberExt;

const TTL: Duration = Duration::from_secs(1);

async fn candidate(telemetry: &Telemetry, store: &SharedStore, id: &str) -> (Node, Election) {
    let node = telemetry.observe(Node::builder(store.clone())).replica(id).start().await.unwrap();
    let election = node.election("feed").ttl(TTL).lead(|term| async move {
        term.quiescing().await;
    });
    let election = election.await.unwrap();
    (node, election)
}

async fn leads(election: &Election) {
    let mut position = election.position();
    let leading = position.wait_for(|position| matches!(position, Position::Leading(_)));
    tokio::time::timeout(DEADLINE, leading).await.unwrap().unwrap();
}

#[tokio::test]
async fn every_metric_of_the_catalogue_comes_from_a_real_node() {
    let telemetry = Telemetry::builder("test").prometheus(ANY).start().unwrap();
    let page = telemetry.metrics_address().unwrap();
    let store = MemoryStore::default();
    let shared: SharedStore = Arc::new(store.clone());
    let (node, first) = candidate(&telemetry, &shared, "a").await;
    leads(&first).await;
    let (_other, second) = candidate(&telemetry, &shared, "b").await;
    let feed = ("lease", "feed");

    let text = until(page, "two renewals and a request that was refused", |text| {
        value(text, "leasehold_renewal_gap_seconds_count", &[feed]) > Some(1.0)
            && value(text, "leasehold_acquire_attempts_total", &[feed, ("outcome", "held")]).is_some()
            && value(text, "leasehold_leader", &[feed, ("replica", "b")]).is_some()
    })
    .await;
    assert_eq!(value(&text, "leasehold_leader", &[feed, ("replica", "a")]), Some(1.0));
    assert_eq!(value(&text, "leasehold_leader", &[feed, ("replica", "b")]), Some(0.0));
    assert_eq!(value(&text, "leasehold_fence", &[feed, ("replica", "a")]), Some(1.0));
    assert_eq!(value(&text, "leasehold_ttl_seconds", &[feed]), Some(1.0));
    let remaining = value(&text, "leasehold_trust_remaining_seconds", &[feed, ("replica", "a")]).unwrap();
    assert!(remaining > 0.0 && remaining < 1.0, "{remaining}");
    assert_eq!(value(&text, "leasehold_trust_remaining_seconds", &[feed, ("replica", "b")]), Some(0.0));
    assert!(value(&text, "leasehold_acquire_attempts_total", &[feed, ("outcome", "granted")]) >= Some(1.0));
    assert!(
        value(&text, "leasehold_renewal_duration_seconds_count", &[feed, ("outcome", "renewed")]) > Some(1.0)
    );
    assert!(value(&text, "leasehold_transitions_total", &[feed, ("cause", "none")]) == Some(1.0));
    assert!(value(&text, "leasehold_acquire_wait_seconds_count", &[feed]) == Some(1.0));
    let bucket = value(&text, "leasehold_renewal_duration_seconds_bucket", &[feed, ("le", "0.0005")]);
    assert!(bucket.is_some(), "bounds are made for leases: {text}");

    let handover = first.hand_off(To::Anyone, Duration::from_secs(20), "testing").await.unwrap();
    leads(&second).await;
    let text = until(page, "the handoff", |text| {
        value(text, "leasehold_transitions_total", &[feed, ("cause", "handed-off")]).is_some()
    })
    .await;
    let outcome = ("outcome", handover.ending.as_str());
    assert_eq!(value(&text, "leasehold_handoff_duration_seconds_count", &[feed, outcome]), Some(1.0));
    assert_eq!(value(&text, "leasehold_handoff_gap_seconds_count", &[feed]), Some(1.0));
    assert!(value(&text, "leasehold_worker_stop_duration_seconds_count", &[feed]) >= Some(1.0));

    let (lease, by) = ("feed".try_into().unwrap(), "operator".try_into().unwrap());
    drop(store.force_release(&lease, &by, "testing").await);
    until(page, "the loss", |text| {
        value(text, "leasehold_losses_total", &[feed, ("cause", "not-holder")]).is_some()
    })
    .await;

    let ledger = node.fenced("ledger", "feed", ()).await.unwrap();
    ledger.write(Fence::new(9).unwrap(), |()| ()).await.unwrap();
    assert!(ledger.write(Fence::new(8).unwrap(), |()| ()).await.is_err());
    let refused = [("resource", "ledger")];
    until(page, "the refusal", |text| value(text, "leasehold_fence_refusals_total", &refused) == Some(1.0))
        .await;

    let schedule = node.schedule("tick", leasehold::schedule::AtLeastOnce::default()).every(TTL);
    let _schedule = schedule.run(|_| async { Ok::<_, leasehold::BoxError>(()) }).await.unwrap();
    let _shards = node.shards("feeds", 1).weight(0).lead(|_, _| async {}).await.unwrap();
    let service = leasehold::extension::Instruments::of(&node);
    service.record(&leasehold::observe::Measurement::Call { lease: &lease, outcome: "ok", took: TTL });
    service.record(&leasehold::observe::Measurement::Gap { lease: &lease, cause: "lagged" });
    // The released metrics, each with its type and labels. The list may only grow.
    for released in include_str!("metrics.txt").lines() {
        until(page, released, |text| has_metric(text, released)).await;
    }
}

fn has_metric(page: &str, metric: &str) -> bool {
    let words: Vec<_> = metric.split(' ').collect();
    let [name, kind, labels @ ..] = &words[..] else { panic!("not `NAME TYPE LABEL…`: {metric}") };
    let has_labels =
        |line: &str| labels.iter().all(|label| line.split(['{', ',', '=']).any(|word| word == *label));
    page.contains(&format!("# TYPE {name} {kind}\n"))
        && page.lines().any(|line| line.starts_with(name) && has_labels(line))
}

/// A store crate refuses without a node: it logs that, and the log line is counted, once, however little is logged.
#[test]
fn a_refusal_that_no_node_sees_is_counted_from_its_log_line() {
    let telemetry = Telemetry::builder("test").prometheus(ANY).start().unwrap();
    let subscriber = tracing_subscriber::registry().with(telemetry.layer());
    tracing::subscriber::with_default(subscriber, || {
        let ledger = "ledger";
        warn!(target: "leasehold::stale", resource = ledger, presented = 1, highest = 2, "stale fence refused");
        tracing::debug!(target: "leasehold::stale", resource = %ledger, presented = 1, highest = 2, "refused");
        // What a node saw it counts itself; its own log line has another target.
        warn!(target: "leasehold::telemetry", resource = ledger, presented = 1, highest = 2, "stale fence refused");
    });
    let (_, text) = scrape(telemetry.metrics_address().unwrap(), "/metrics");
    assert_eq!(value(&text, "leasehold_fence_refusals_total", &[("resource", "ledger")]), Some(2.0));
}

/// B01: what a paused process says of itself when it wakes, before anything else of it has run.
#[tokio::test]
async fn a_process_that_was_paused_past_its_trust_does_not_claim_to_lead() {
    let clock = Arc::new(ManualClock::starting_at(Moment::from_nanos(1_000_000_000)));
    let telemetry = Telemetry::builder("test").prometheus(ANY).clock(clock.clone()).start().unwrap();
    let page = telemetry.metrics_address().unwrap();
    let store: SharedStore = Arc::new(MemoryStore::new(clock.clone()));
    let node = telemetry.observe(Node::builder(store)).replica("a").clock(clock.clone());
    let node = node.start().await.unwrap();
    let election = node.election("feed").lead(|_| std::future::pending::<()>()).await.unwrap();
    leads(&election).await;
    // From here on this thread, and with it the node, does nothing but ask.
    let leader = |text: &str| value(text, "leasehold_leader", &[("replica", "a")]);
    assert_eq!(leader(&scrape(page, "/metrics").1), Some(1.0));
    clock.advance(Duration::from_secs(3600));
    assert_eq!(leader(&scrape(page, "/metrics").1), Some(0.0));
}

#[tokio::test]
async fn lease_names_beyond_the_cap_are_other_and_have_no_gauges() {
    let telemetry = Telemetry::builder("test").prometheus(ANY).lease_names(1).start().unwrap();
    let store: SharedStore = Arc::new(MemoryStore::default());
    let node = telemetry.observe(Node::builder(store)).start().await.unwrap();
    for name in ["user-1", "user-2", "user-3"] {
        drop(node.lease(name).hold(|_| async {}).await.unwrap());
    }
    let (_, text) = scrape(telemetry.metrics_address().unwrap(), "/metrics");
    let terms = |lease| value(&text, "leasehold_transitions_total", &[("lease", lease)]);
    assert_eq!([terms("user-1"), terms("other")], [Some(1.0), Some(2.0)], "{text}");
    assert!(!text.contains("user-2"), "{text}");
    assert_eq!(value(&text, "leasehold_leader", &[("lease", "other")]), None);
}

#[tokio::test]
async fn the_gauges_of_a_schedule_show_the_slot_that_hangs_and_end_with_it() {
    let telemetry = Telemetry::builder("test").prometheus(ANY).start().unwrap();
    let page = telemetry.metrics_address().unwrap();
    let store: SharedStore = Arc::new(MemoryStore::default());
    let node = telemetry.observe(Node::builder(store)).start().await.unwrap();
    let (begin, mut begun) = tokio::sync::mpsc::unbounded_channel();
    let job = move |run: Run| {
        let (end, ended) = tokio::sync::oneshot::channel::<()>();
        drop(begin.send((run.slot().unix() as f64, end)));
        ended
    };
    let schedule = node.schedule("job", AtMostOnce).every(TTL).run(job).await.unwrap();
    let (first, end) = begun.recv().await.unwrap();
    end.send(()).unwrap();
    let (hanging, _end) = begun.recv().await.unwrap();
    schedule.pause("it hangs").await.unwrap();
    let gauge = |text: &str, name| value(text, &format!("leasehold_schedule_{name}"), &[("lease", "job")]);
    let text = until(page, "the pause", |text| gauge(text, "paused") == Some(1.0)).await;
    assert_eq!(gauge(&text, "oldest_undecided_seconds"), Some(hanging));
    assert!((first..=hanging).contains(&gauge(&text, "last_success_seconds").unwrap()));
    assert_eq!(gauge(&text, "mismatch"), Some(0.0));
    drop(schedule);
    until(page, "its end", |text| gauge(text, "paused").is_none()).await;
}

#[tokio::test]
async fn shards_are_counted_by_their_group() {
    let telemetry = Telemetry::builder("test").prometheus(ANY).start().unwrap();
    let page = telemetry.metrics_address().unwrap();
    let node = telemetry.observe(Node::builder(Arc::new(MemoryStore::default()))).start().await.unwrap();
    let group = node.shards("feeds", 5).weight(0);
    let feeds = group.lead(|_, term| async move { _ = term.quiescing().await }).await.unwrap();
    let label = ("lease", "feeds");
    let counts = |text: &str| {
        ["", "_led", "_vacant"].map(|end| value(text, &format!("leasehold_shards{end}"), &[label]))
    };
    until(page, "all are vacant", |text| counts(text) == [5.0, 0.0, 5.0].map(Some)).await;
    feeds.set_weight(1);
    let text = until(page, "all are led", |text| {
        counts(text) == [5.0, 5.0, 0.0].map(Some)
            && value(text, "leasehold_transitions_total", &[label, ("cause", "none")]) == Some(5.0)
    })
    .await;
    assert_eq!(value(&text, "leasehold_shards_quarantined", &[label]), Some(0.0));
    assert!(!text.contains("feeds/shard/"), "{text}");
    drop(feeds);
    until(page, "the gauges are gone", |text| counts(text) == [None; 3]).await;
}
