//! A connection that falls silent holds up no new call, and one that is only slow loses none. Under the paused clock.

use crate::{
    cluster::{Cluster, MINUTE, SECOND},
    desk::{Jobs, Office},
    link::Link,
    outages::Warnings,
    overload::load,
};
use leasehold_service::{CallError, NetworkBuilder, Proxy, Reason, call};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};

const ROUND_TRIP: Duration = Duration::from_millis(10);

/// A leader, and a caller whose connection to it is open.
async fn connected(
    cluster: &Cluster,
    set: impl FnOnce(NetworkBuilder) -> NetworkBuilder,
) -> (Office, Arc<Link>, Proxy<Jobs>) {
    let link = Link::new(None, ROUND_TRIP);
    let leader = link.leader(cluster, set).await;
    let jobs = link.caller(cluster).await;
    call!(jobs, Jobs::Describe).unwrap();
    (leader, link, jobs)
}

/// Makes four calls a second. Returns the result of each, and how long it took.
async fn steady_calls(jobs: &Proxy<Jobs>, seconds: u64) -> Vec<(Result<u64, CallError>, Duration)> {
    let work = |id| {
        let jobs = jobs.clone();
        async move { call!(jobs, Jobs::Work, id, 0) }
    };
    load(4 * seconds, 250, work).await
}

#[tokio::test(start_paused = true)]
async fn when_a_leader_falls_silent_only_the_calls_of_the_first_three_seconds_fail() {
    let cluster = Cluster::new();
    let (leader, link, jobs) = connected(&cluster, |network| network).await;
    let _standby = link.standby(&cluster).await;
    link.silence();
    let takeover = async {
        sleep(8 * SECOND).await;
        let _ = leader.node.shutdown(2 * SECOND).await;
    };
    let (ends, ()) = tokio::join!(steady_calls(&jobs, 12), takeover);
    assert!(ends[12..].iter().all(|(end, took)| end.is_ok() && *took < 10 * SECOND), "{ends:?}");
}

#[tokio::test(start_paused = true)]
async fn calls_go_on_within_three_seconds_after_a_firewall_has_forgotten_their_connection() {
    let cluster = Cluster::new();
    let (_leader, link, jobs) = connected(&cluster, |network| network).await;
    link.forget();
    let ends = steady_calls(&jobs, 8).await;
    assert!(ends[12..].iter().all(|(end, took)| end.is_ok() && *took < SECOND), "{ends:?}");
}

#[tokio::test(start_paused = true)]
async fn the_first_call_after_a_quiet_time_does_not_enter_a_silent_connection() {
    let cluster = Cluster::new();
    let (_leader, link, jobs) = connected(&cluster, |network| network).await;
    sleep(MINUTE).await;
    link.forget();
    sleep(3 * SECOND).await;
    assert_eq!(call!(jobs, Jobs::Work, 0, 0), Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_call_that_waits_in_vain_is_not_delivered_and_names_the_silence() {
    let cluster = Cluster::new();
    let (_leader, link, jobs) = connected(&cluster, |network| network).await;
    let warnings = Warnings::capture();
    link.silence();
    sleep(4 * SECOND).await;
    let end = call!(jobs.timeout(2 * SECOND), Jobs::Describe);
    assert_eq!(warnings.count("the connection to a replica is silent"), 1);
    assert!(
        matches!(&end, Err(CallError::NotDelivered(Reason::Unreachable(why))) if why.contains("silent")),
        "{end:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn calls_that_wait_until_a_silent_connection_closes_are_not_delivered() {
    let cluster = Cluster::new();
    let (_leader, link, jobs) = connected(&cluster, |network| network).await;
    link.silence();
    let ends = steady_calls(&jobs, 5).await;
    assert!(ends[12..].iter().all(|(end, _)| matches!(end, Err(CallError::NotDelivered(_)))), "{ends:?}");
}

#[tokio::test(start_paused = true)]
async fn a_subscription_moves_from_a_silent_connection_without_a_gap() {
    let cluster = Cluster::new();
    let (leader, link, jobs) = connected(&cluster, |network| network).await;
    let mut events = jobs.subscribe().await.unwrap();
    for first in [0, 10] {
        link.forget();
        leader.jobs.tell(Jobs::Publish(first..first + 10)).await.unwrap();
        for value in first..first + 10 {
            assert_eq!(timeout(4 * SECOND, events.recv()).await.unwrap().unwrap().value, value, "I13");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_was_sent_gets_its_answer_although_its_connection_is_replaced() {
    let cluster = Cluster::new();
    let (_leader, link, jobs) = connected(&cluster, |network| network).await;
    link.hold(12 * SECOND);
    let ends = steady_calls(&jobs, 8).await;
    assert!(ends.iter().all(|(end, _)| end.is_ok()), "{ends:?}");
    assert!(ends[0].1 >= 12 * SECOND && ends[12].1 < SECOND, "{ends:?}");
    assert_eq!(cluster.handled().len(), ends.len(), "I13");
}

#[tokio::test(start_paused = true)]
async fn calls_go_on_over_a_connection_that_answers_again_if_no_other_can_be_opened() {
    let cluster = Cluster::new();
    let (_leader, link, jobs) = connected(&cluster, |network| network.max_connections(1)).await;
    link.hold(6 * SECOND);
    let ends = steady_calls(&jobs, 8).await;
    assert!(ends.iter().all(|(end, took)| end.is_ok() && *took < 7 * SECOND), "{ends:?}");
}

#[tokio::test(start_paused = true)]
async fn a_long_link_keeps_its_connection() {
    for round_trip in [SECOND * 9 / 10, SECOND * 19 / 10, 3 * SECOND] {
        let (cluster, link) = (Cluster::new(), Link::new(None, round_trip));
        let _leader = link.leader(&cluster, |network| network).await;
        let jobs = link.caller(&cluster).await;
        for count in 1..=8 {
            assert_eq!(call!(jobs, Jobs::Work, 0, 0), Ok(count));
            sleep(7 * SECOND).await;
        }
        // The link may be doubted once, before its round trip is known.
        assert!(link.dials() <= 2, "{} connections at {round_trip:?}", link.dials());
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_actor_is_not_taken_for_a_silent_connection() {
    let cluster = Cluster::new();
    let (_leader, link, jobs) = connected(&cluster, |network| network).await;
    assert_eq!(call!(jobs, Jobs::Work, 0, 25_000), Ok(1));
    assert_eq!(link.dials(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_attempt_to_connect_that_hangs_does_not_hold_up_the_next() {
    let (cluster, link) = (Cluster::new(), Link::new(None, ROUND_TRIP));
    let _leader = link.leader(&cluster, |network| network).await;
    let jobs = link.caller(&cluster).await;
    link.delay_connections(10 * MINUTE);
    let heal = async {
        sleep(2 * SECOND).await;
        link.delay_connections(Duration::ZERO);
        Instant::now()
    };
    let (end, healed_at) = tokio::join!(jobs.ask(Jobs::Describe), heal);
    assert!(end.is_ok() && healed_at.elapsed() < 2 * SECOND, "{end:?} after {:?}", healed_at.elapsed());
}
