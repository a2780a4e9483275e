//! What Prometheus and a load balancer read.

use crate::rig::{ANY, Rig, SECOND, scrape};
use leasehold_otel::{SetupError, Telemetry};
use leasehold_testkit::steps::ok;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// A follower serves requests as a leader does: whether it leads is no part of its readiness.
#[tokio::test(start_paused = true)]
async fn readiness_is_what_the_service_says_and_not_who_leads() {
    let serving = Arc::new(AtomicBool::new(false));
    let asked = serving.clone();
    let rig =
        Rig::start(Telemetry::builder("test").prometheus(ANY).ready(move || asked.load(Ordering::Relaxed)));
    let page = rig.page();
    assert_eq!(scrape(page, "/healthz"), (200, "ok\n".to_owned()));
    assert_eq!(scrape(page, "/readyz").0, 503);
    serving.store(true, Ordering::Relaxed);
    assert_eq!(scrape(page, "/readyz"), (200, "ready\n".to_owned()));

    assert_eq!(scrape(page, "/leader").0, 503, "nobody leads yet");
    for id in ["a", "b"] {
        tokio::spawn(rig.node(id).await.lease("feed").hold(|_| std::future::pending::<()>()));
    }
    tokio::time::sleep(SECOND).await;
    let (status, roles) = scrape(page, "/readyz");
    assert_eq!(status, 200);
    assert!(roles.contains("leads feed") && roles.contains("waits for feed"), "{roles}");
    assert_eq!(scrape(page, "/").0, 404);
}

#[tokio::test(start_paused = true)]
async fn only_a_new_process_is_unready_while_it_warms_up() {
    let rig = Rig::with_page();
    let page = rig.page();
    let node = rig.node("a").await;
    let leader = rig.node("leader").await;
    let mut elections = Vec::new();
    for (name, at_first) in [("first", (503, "warming up")), ("later", (200, "ready"))] {
        elections.push(leader.election(name).campaign().await.unwrap());
        tokio::time::sleep(SECOND).await;
        let standby = node.election(name).warm_up(|| tokio::time::sleep(20 * SECOND)).keep_warm(true);
        elections.push(standby.campaign().await.unwrap());
        for wanted in [at_first, at_first, (200, "ready")] {
            let (status, text) = scrape(page, "/readyz");
            assert_eq!((status, text.lines().next().unwrap()), wanted, "{name}");
            tokio::time::sleep(15 * SECOND).await;
        }
    }
}

/// A `Replica` adds its condition when it gets a telemetry that already serves the page.
#[tokio::test(start_paused = true)]
async fn a_probe_before_the_replica_exists_does_not_end_the_wait_for_warm_ups() {
    let rig = Rig::with_page();
    let page = rig.page();
    assert_eq!(scrape(page, "/readyz").0, 200, "a program may never have a replica");
    rig.telemetry.require_ready(|| true);

    let _leader = rig.node("leader").await.election("l").campaign().await.unwrap();
    tokio::time::sleep(SECOND).await;
    let standby = rig.node("a").await.election("l").warm_up(|| tokio::time::sleep(20 * SECOND));
    let standby = standby.keep_warm(true).campaign().await.unwrap();
    assert_eq!(scrape(page, "/readyz"), (503, "warming up\n".to_owned()));
    standby.warmed_up().await;
    assert_eq!(scrape(page, "/readyz").0, 200);
}

/// For a load balancer that sends requests to the leader.
#[tokio::test(start_paused = true)]
async fn whoever_asks_for_the_leader_is_answered_by_the_leader_alone_also_beyond_the_limit_of_labels() {
    let rig = Rig::start(Telemetry::builder("test").prometheus(ANY).lease_names(1));
    let (page, node) = (rig.page(), rig.node("a").await);
    for (name, has_label) in [("team/feed", true), ("second", false)] {
        let asked =
            move || ["/leader", &format!("/leader/{name}"), "/leader/other"].map(|path| scrape(page, path).0);
        assert_eq!(asked(), [503; 3], "{name}");
        let led = node.lease(name).hold(move |_| async move { ok((asked(), scrape(page, "/metrics").1)) });
        let (statuses, metrics) = led.await.unwrap().output;
        assert_eq!(statuses, [200, 200, 503], "{name}");
        assert_eq!(metrics.contains(&format!("\"{name}\"")), has_label, "{metrics}");
        assert_eq!(asked(), [503; 3], "{name} is released");
    }
}

#[test]
fn an_address_that_is_taken_is_named() {
    let telemetry = Telemetry::builder("test").prometheus(ANY).start().unwrap();
    let taken = telemetry.metrics_address().unwrap();
    let error = Telemetry::builder("test").prometheus(taken).start().unwrap_err();
    assert!(matches!(error, SetupError::Bind { .. }));
    assert!(error.to_string().contains(&taken.to_string()), "{error}");
}
