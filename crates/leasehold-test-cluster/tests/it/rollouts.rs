//! A fan-out stays warm and even while Kubernetes replaces, adds and removes its replicas. Each run prints its figures.

mod departures;
mod feed;
mod fleet;
mod loads;
mod shop;

use crate::{MS, SECOND, seeds};
use feed::{Feed, Figures};
use fleet::{Fleet, SETTLE};
use leasehold::BoxError;
use leasehold_test_cluster::{Cluster, run};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const SHARDS: usize = 64;
const MINUTE: Duration = Duration::from_mins(1);

/// How quickly a controller replaces pods.
#[derive(Debug, Clone, Copy)]
struct Pace {
    /// From the creation of a pod to the start of its process.
    boot: Duration,
    /// From then until the next pod is stopped.
    ready: Duration,
}

impl Pace {
    /// Any twelve consecutive seeds give all paces.
    fn of(cluster: &Cluster) -> Self {
        Self {
            boot: choose(cluster, &[1000, 300, 6000]) * MS,
            ready: choose(cluster, &[2000, 200, 10_000, 1000]) * MS,
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Strategy {
    /// An old pod is stopped when its replacement is ready.
    Surge,
    /// A pod is created when an old one is told to stop.
    NoSurge,
}

impl Strategy {
    fn most_moves(self, pace: Pace) -> usize {
        match self {
            Self::Surge if pace.boot + pace.ready >= 3 * SECOND => SHARDS * 115 / 100,
            // A step is shorter than a move, and a leaving replica does not know where the moves of the one before it go.
            Self::Surge => SHARDS * 3 / 2,
            // Old replicas stand in until the new one runs.
            Self::NoSurge => SHARDS * 2,
        }
    }
}

fn choose<T: Copy>(cluster: &Cluster, choices: &[T]) -> T {
    choices[cluster.seed() as usize % choices.len()]
}

fn assert_seamless(figures: &Figures) {
    assert_eq!(figures.gaps, 0, "a subscriber has a gap in an orderly stop: {figures}");
    assert_eq!(figures.cold_moves, 0, "a planned move is cold: {figures}");
}

/// Replaces the first replicas as a Deployment does, which does not wait for the end of a pod.
async fn replace(fleet: &Fleet<'_>, replicas: u32, strategy: Strategy, Pace { boot, ready }: Pace) {
    let step = boot + ready;
    let starts = async {
        sleep(boot).await;
        fleet.add_every(step, replicas).await;
    };
    let stops = async {
        if matches!(strategy, Strategy::Surge) {
            sleep(step).await;
        }
        fleet.remove_every(step, 1..=replicas).await;
    };
    tokio::join!(starts, stops);
}

async fn deployment(cluster: &Cluster, replicas: u32, strategy: Strategy) -> Result<(), BoxError> {
    let fleet = Fleet::start(cluster, replicas, Feed::new(SHARDS)).await?;
    let pace = Pace::of(cluster);
    replace(&fleet, replicas, strategy, pace).await;
    fleet.until_even(2 * SETTLE).await;
    let figures = fleet.report(&format!("restart of {replicas}, {strategy:?}, {pace:?}")).await;
    assert_seamless(&figures);
    assert!(figures.moves() <= strategy.most_moves(pace), "a restart moves shards too often: {figures}");
    Ok(())
}

/// Nothing is broken, but every warm-up needs most of a search, or more.
async fn slow_deployment(cluster: &Cluster) -> Result<(), BoxError> {
    let mut feed = Feed::new(12);
    feed.warm_up = choose(cluster, &[10, 6, 25]) * SECOND;
    let fleet = Fleet::start(cluster, 3, feed).await?;
    replace(&fleet, 3, Strategy::Surge, Pace { boot: 10 * SECOND, ready: 2 * SECOND }).await;
    fleet.until_even(3 * SECOND).await;
    let figures = fleet.figures();
    assert_eq!(figures.largest_share, 4, "shards pile up on the old replicas: {figures}");
    assert_eq!(figures.moves(), 12, "{figures}");
    Ok(())
}

/// Each pod keeps its id, and so starts only after the end of its former process.
async fn stateful_set(cluster: &Cluster) -> Result<(), BoxError> {
    let fleet = Fleet::start(cluster, 3, Feed::new(SHARDS)).await?;
    let pace = Pace {
        boot: choose(cluster, &[0, 1000, 6000]) * MS,
        ready: choose(cluster, &[2000, 2000, 500, 10_000]) * MS,
    };
    for replica in ["r3", "r2", "r1"] {
        cluster.stop(replica).await;
        sleep(pace.boot).await;
        cluster.restart(replica).await;
        sleep(pace.ready).await;
    }
    fleet.until_even(2 * SETTLE).await;
    let figures = fleet.report(&format!("restart of 3 with kept ids, {pace:?}")).await;
    assert!(figures.largest_share <= SHARDS / 2, "shards pile up beside a restarted replica: {figures}");
    assert_seamless(&figures);
    Ok(())
}

async fn scale_out(cluster: &Cluster) -> Result<(), BoxError> {
    let fleet = Fleet::start(cluster, 2, Feed::new(SHARDS)).await?;
    let interval = choose(cluster, &[20, 0, 5, 15]) * SECOND;
    let began = Instant::now();
    fleet.add_every(interval, 6).await;
    fleet.until_even(2 * SETTLE).await;
    let relief = fleet.figures().first_move.unwrap() - began;
    let figures =
        fleet.report(&format!("from 2 to 8, one every {interval:?}, first relief after {relief:.0?}")).await;
    assert!(relief <= 40 * SECOND, "a newcomer waits for later ones: the first shard moves after {relief:?}");
    assert_seamless(&figures);
    Ok(())
}

/// Some replicas are stopped during their warm-ups, and others when the former readers have begun to stop for them.
async fn scale_in(cluster: &Cluster) -> Result<(), BoxError> {
    let mut feed = Feed::new(SHARDS);
    feed.flush = choose(cluster, &[0, 500, 0]) * MS;
    let fleet = Fleet::start(cluster, 5, feed).await?;
    let interval = choose(cluster, &[300, 1100, 2100, 700, 0, 500, 1000, 2200, 2300, 3000]) * MS;
    fleet.remove_every(interval, 1..=4).await;
    fleet.until_even(SETTLE).await;
    assert_seamless(&fleet.report(&format!("from 5 to 1, one every {interval:?}")).await);
    Ok(())
}

/// Without a warm-up, a leaving replica has terms that are over before a subscriber has reached them.
async fn short_terms(cluster: &Cluster) -> Result<(), BoxError> {
    let mut feed = Feed::new(SHARDS / 4);
    feed.warm_up = Duration::ZERO;
    let fleet = Fleet::start(cluster, 5, feed).await?;
    if cluster.seed() % 2 == 1 {
        cluster.slow_down();
    }
    let interval = choose(cluster, &[100, 300, 160, 600, 60, 1000, 220]) * MS;
    fleet.remove_every(interval, 1..=4).await;
    fleet.until_even(SETTLE).await;
    let figures = fleet.report(&format!("from 5 to 1 without a warm-up, one every {interval:?}")).await;
    assert_seamless(&figures);
    Ok(())
}

async fn stalls(cluster: &Cluster, length: Duration) -> Result<(), BoxError> {
    let fleet = Fleet::start(cluster, 3, Feed::new(SHARDS)).await?;
    let began = Instant::now();
    while began.elapsed() < length {
        fleet.stall_once("r2").await;
        let figures = fleet.figures();
        assert!(
            figures.moves() <= 300,
            "a stalling replica keeps getting shards: after {:?}, {figures}",
            began.elapsed()
        );
    }
    fleet.until_led(SHARDS, SETTLE).await;
    let figures = fleet.report(&format!("{length:?} beside a stalling replica")).await;
    assert!(figures.cold_moves > 0, "no stall has made a term expire");
    Ok(())
}

#[test]
#[ignore = "takes long"]
fn a_restart_without_surge_is_warm() {
    run(seeds(4), async |cluster| deployment(cluster, 3, Strategy::NoSurge).await);
}

#[test]
#[ignore = "takes long"]
fn a_restart_with_surge_moves_each_shard_about_once() {
    run(seeds(4), async |cluster| deployment(cluster, 3, Strategy::Surge).await);
}

#[test]
#[ignore = "takes long"]
fn a_replica_that_restarts_under_its_id_takes_the_shards_of_the_next() {
    run(seeds(4), stateful_set);
}

#[test]
#[ignore = "takes long"]
fn a_newcomer_does_not_wait_for_later_ones() {
    run(seeds(2), scale_out);
}

#[test]
#[ignore = "takes long"]
fn members_agree_on_the_plan_after_a_substitute_has_moved() {
    const SEED: u64 = 1_798_880_212_039;
    run(SEED..SEED + 1, scale_out);
}

#[test]
#[ignore = "takes long"]
fn stops_that_overlap_are_warm_and_lose_no_event() {
    run(seeds(4), scale_in);
}

#[test]
#[ignore = "takes long"]
fn a_replica_that_keeps_stalling_stops_getting_its_shards_back() {
    run(seeds(1), async |cluster| stalls(cluster, 4 * MINUTE).await);
}

#[test]
#[ignore = "takes long"]
fn a_subscriber_gets_the_events_of_a_short_last_term() {
    run(seeds(8), short_terms);
}

#[test]
#[ignore = "takes long"]
fn on_a_slow_store_a_leaver_stops_looking_for_a_member_that_has_left() {
    const SEED: u64 = 1_798_686_032_001;
    run(SEED..SEED + 1, short_terms);
}

#[test]
#[ignore = "takes long"]
fn extended_half_an_hour_of_stalls_moves_few_shards() {
    run(seeds(2), async |cluster| stalls(cluster, 30 * MINUTE).await);
}

#[test]
#[ignore = "takes long"]
fn extended_a_restart_of_ten_without_surge_is_warm() {
    run(seeds(12), async |cluster| deployment(cluster, 10, Strategy::NoSurge).await);
}

#[test]
#[ignore = "takes long"]
fn extended_a_restart_of_ten_with_surge_moves_each_shard_about_once() {
    run(seeds(12), async |cluster| deployment(cluster, 10, Strategy::Surge).await);
}

#[test]
#[ignore = "takes long"]
fn a_deployment_with_slow_warm_ups_moves_each_shard_once() {
    run(seeds(2), slow_deployment);
}
