//! Whole replicas in virtual time, under a seeded series of joins, exits, kills, cuts and outages.
//!
//! `LEASEHOLD_SHARDS_SIMULATION=100,4096,1` sets the numbers of replicas, shards and seeds of the extended test. That size
//! takes about 20 minutes of processor time in a debug build.

use super::fleet::{DOWN, Fleet, SETTLED};
use crate::actors::stage::{MS, SECOND};
use leasehold_testkit::Fault;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use tokio::time::sleep;

#[test]
fn every_shard_is_led_again_and_moves_stop_when_membership_does() {
    simulate_seeds(6, 12, 1);
}

#[test]
fn so_it_is_where_replicas_watch_only_some_shards() {
    simulate_seeds(8, 66, 1);
}

#[test]
#[ignore = "takes long"]
fn extended_every_shard_is_led_again_and_moves_stop_when_membership_does() {
    let size = std::env::var("LEASEHOLD_SHARDS_SIMULATION").unwrap_or_else(|_| "6,12,3".into());
    let size: Vec<u32> = size.split(',').map(|number| number.parse().unwrap()).collect();
    simulate_seeds(size[0] as usize, size[1], size[2]);
}

fn simulate_seeds(replicas: usize, shards: u32, seeds: u32) {
    for seed in 0..seeds {
        println!("seed {seed}");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(simulate(replicas, shards, seed.into()));
    }
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Join,
    Exit,
    Kill,
    Cut,
    Slow,
    Outage,
}

async fn simulate(replicas: usize, shards: u32, seed: u64) {
    use Event::{Cut, Exit, Join, Kill, Outage, Slow};
    let (mut fleet, mut rng) = (Fleet::of(replicas, shards).await, StdRng::seed_from_u64(seed));
    let mut events = [Join, Join, Join, Exit, Exit, Kill, Kill, Cut, Slow, Outage];
    events.shuffle(&mut rng);
    for (step, event) in events.into_iter().enumerate() {
        let id = fleet.replicas.keys().nth(rng.random_range(0..fleet.replicas.len())).unwrap().clone();
        println!("{event:?} {id} at {:?}", fleet.loads());
        match event {
            // A short settle time, so that later events hit moves.
            Join => fleet.join_with(&format!("new{step}"), |group| group.settle(SECOND)).await,
            Exit => drop(fleet.exit(&id).await),
            Kill => fleet.kill(&[&id], rng.random()).await,
            Cut => fleet.replicas[&id].faults.everything(&Fault::Hang),
            Slow => fleet.replicas[&id].faults.everything(&Fault::Slow(700 * MS)),
            Outage => fleet.replicas.values().for_each(|replica| replica.faults.everything(&DOWN)),
        }
        let is_long = matches!(event, Cut | Outage) || rng.random_bool(0.3);
        sleep(rng.random_range(if is_long { 8_000..32_000 } else { 0..600 }) * MS).await;
        if !matches!(event, Slow) {
            fleet.replicas.values().for_each(|replica| replica.faults.heal());
        }
    }
    fleet.replicas.values().for_each(|replica| replica.faults.heal());
    let vacant_for = fleet.until_led().await;
    assert!(vacant_for < 40 * SECOND, "{vacant_for:?}");
    sleep(2 * SETTLED).await;
    fleet.assert_balanced();
    println!("{} terms; all were led {vacant_for:?} after the last event", fleet.take_terms().len());
    sleep(SETTLED).await;
    assert_eq!(fleet.take_terms().len(), 0, "G11");
}
