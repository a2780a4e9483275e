//! Handlers and timers share the database's time of day, whatever the replica's own is.

use crate::{
    agent::{Agents, Step, World, note},
    cluster::{Cluster, MINUTE, SECOND},
};
use leasehold_entity::{Entities, Replica};
use leasehold_testkit::steps::{eventually, within};
use std::time::{Duration, SystemTime};
use tokio::sync::mpsc;

const PERIOD: Duration = Duration::from_millis(250);

/// Replaces the functions by which a statement learns the server's time.
async fn shifted_by(interval: &str) -> Cluster {
    let cluster = Cluster::postgres().await;
    for name in ["now", "clock_timestamp"] {
        cluster.sql(&format!(
            "ALTER FUNCTION pg_catalog.{name} RENAME TO true_{name};
            CREATE FUNCTION pg_catalog.{name}() RETURNS timestamptz LANGUAGE sql AS $$ SELECT true_{name}() + interval '{interval}' $$"
        ));
    }
    cluster
}

fn time_of(cluster: &Cluster) -> Duration {
    Duration::from_secs_f64(cluster.sql("SELECT date_part('epoch', now())").parse().unwrap())
}

async fn timers_and_handlers_follow_the_database(cluster: Cluster) {
    let (agents, before) = (Agents::start(&cluster, "a", &World::new(0)).await, time_of(&cluster));
    agents.tell("x", [Step::Tick(PERIOD, 4)]).await.unwrap();
    eventually("it has ticked", async || agents.log("x").await.len() == 5).await;
    let ticks: Vec<u64> = agents.log("x").await.iter().map(|tick| tick.parse().unwrap()).collect();
    assert!(ticks.is_sorted_by(|a, b| a < b), "I24: a period has had two ticks: {ticks:?}");
    let last = Duration::from_millis(ticks[4] * PERIOD.as_millis() as u64);
    assert!((before - MINUTE..=time_of(&cluster)).contains(&last), "{last:?}, and not about {before:?}");

    let soon = SystemTime::UNIX_EPOCH + time_of(&cluster) + PERIOD;
    agents.tell("y", [Step::TimerAt("t".into(), soon, vec![note("rung")])]).await.unwrap();
    agents.until("y", &["rung"]).await;
}

#[tokio::test]
async fn a_replica_that_is_behind_its_database_has_no_timer_early() {
    timers_and_handlers_follow_the_database(shifted_by("1 hour").await).await;
}

#[tokio::test]
async fn a_replica_that_is_ahead_of_its_database_has_no_timer_late() {
    timers_and_handlers_follow_the_database(shifted_by("-1 hour").await).await;
}

#[tokio::test(start_paused = true)]
async fn the_schedules_and_the_entities_of_a_replica_in_memory_share_one_time() {
    let replica = Replica::in_memory().await.unwrap();
    let host = replica.storage.host::<crate::agent::Agent>(World::new(0));
    let agents: Entities<_> = replica.serve_entities(replica.node.shards("agents", 1), host).await.unwrap();
    tokio::time::sleep(2 * MINUTE).await;
    let (tell, mut told) = mpsc::unbounded_channel();
    let job = move |run: leasehold::schedule::Run| {
        let _ = tell.send(run.slot().time());
        async { leasehold_testkit::steps::ok(()) }
    };
    let _schedule = replica
        .node
        .schedule("job", leasehold::schedule::AtLeastOnce::default())
        .every(10 * SECOND)
        .run(job)
        .await
        .unwrap();
    let slot = within(told.recv()).await.unwrap().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    agents.key("x").tell(crate::agent::Msg::Do(vec![Step::Tick(SECOND, 0)])).await.unwrap();
    let now: u64 = agents.key("x").ask(crate::agent::Msg::Log).await.unwrap()[0].parse().unwrap();
    assert!((slot.as_secs()..slot.as_secs() + 11).contains(&now), "the slot {slot:?} has run at {now}");
}
