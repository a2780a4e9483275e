//! Groups that balance by load.

use super::fleet::{DOWN, Fleet, SETTLED};
use crate::actors::stage::{MS, SECOND};
use leasehold::Stopped;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::sleep;

async fn join(fleet: &mut Fleet, id: &str) {
    fleet.join_with(id, |group| group.balance_by_load(true)).await;
}

/// A group that has just begun, with all `heavy` shards on `r0`. They have the load 20, and the others 1.
async fn skewed(replicas: usize, count: u32, heavy: usize) -> (Fleet, Vec<f64>) {
    let mut fleet = Fleet::new(count);
    for replica in 0..replicas {
        join(&mut fleet, &format!("r{replica}")).await;
    }
    sleep(5 * SECOND).await;
    fleet.assert_balanced();
    let mut loads = vec![1.0; count as usize];
    fleet.replicas["r0"].shards.leading()[..heavy].iter().for_each(|shard| loads[*shard as usize] = 20.0);
    fleet.report(&loads);
    fleet.take_terms();
    (fleet, loads)
}

fn busiest(fleet: &Fleet, loads: &[f64]) -> f64 {
    let led = fleet.replicas.values().map(|replica| replica.shards.leading());
    led.map(|shards| shards.iter().map(|shard| loads[*shard as usize]).sum()).fold(0.0, f64::max)
}

async fn assert_at_rest(fleet: &Fleet) {
    fleet.take_terms();
    sleep(120 * SECOND).await;
    assert_eq!(fleet.take_terms().len(), 0, "I32");
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_skewed_group_evens_out_and_stays_so_through_a_rolling_restart() {
    let (mut fleet, loads) = skewed(8, 64, 4).await;
    sleep(150 * SECOND).await;
    let moves = fleet.take_terms().len();
    println!("the busiest has {} after {moves} moves", busiest(&fleet, &loads));
    assert!(busiest(&fleet, &loads) <= 22.0 && moves <= 40);
    for replica in 0..8 {
        join(&mut fleet, &format!("new{replica}")).await;
        assert_eq!(fleet.exit(&format!("r{replica}")).await, Stopped::Clean);
        sleep(10 * SECOND).await;
        assert!(busiest(&fleet, &loads) <= 22.0);
    }
    sleep(SETTLED).await;
    let terms = fleet.take_terms();
    assert!(terms.len() <= 73 && terms.iter().all(|term| term.is_handed_over), "{terms:?}");
    assert_at_rest(&fleet).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_group_with_partial_views_evens_out_also_after_a_crash_and_an_outage() {
    let (mut fleet, loads) = skewed(6, 96, 5).await;
    sleep(150 * SECOND).await;
    assert!(busiest(&fleet, &loads) <= 36.0, "{}", busiest(&fleet, &loads));
    fleet.kill(&["r0"], false).await;
    sleep(70 * SECOND).await;
    assert!(busiest(&fleet, &loads) <= 43.0, "{}", busiest(&fleet, &loads));
    fleet.replicas.values().for_each(|replica| replica.faults.everything(&DOWN));
    sleep(90 * SECOND).await;
    fleet.replicas.values().for_each(|replica| replica.faults.heal());
    sleep(180 * SECOND).await;
    assert_eq!(fleet.loads().iter().sum::<usize>(), 96);
    assert!(busiest(&fleet, &loads) <= 43.0, "{}", busiest(&fleet, &loads));
    assert_at_rest(&fleet).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn one_member_without_the_setting_makes_the_group_count() {
    let (mut fleet, _) = skewed(2, 6, 1).await;
    fleet.report(&[f64::NAN, -1.0, f64::INFINITY, f64::NAN, -1.0, f64::INFINITY]);
    sleep(120 * SECOND).await;
    assert_eq!(fleet.loads(), [1, 5], "invalid reports are ignored");
    fleet.join("without").await;
    sleep(SETTLED).await;
    fleet.assert_balanced();
    assert_at_rest(&fleet).await;
    assert_eq!(fleet.exit("without").await, Stopped::Clean);
    sleep(2 * SETTLED).await;
    assert_eq!(fleet.loads().iter().min(), Some(&1));
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_heavy_shard_that_always_fails_does_not_keep_others_moving() {
    let (fleet, _) = skewed(3, 9, 0).await;
    fleet.report(&[20.0, 1.0, 1.0, 1.0, 1.0, 1.0, 1.0, 1.0, 1.0]);
    sleep(120 * SECOND).await;
    fleet.record().fails = Some(|_, shard| shard == 0);
    fleet.stage.force("g/shard/0").await;
    sleep(120 * SECOND).await;
    fleet.take_terms();
    sleep(300 * SECOND).await;
    let terms = fleet.take_terms();
    assert!(!terms.is_empty() && terms.iter().all(|term| term.shard == 0), "{terms:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn an_hour_of_noise_moves_few_shards() {
    let mut fleet = Fleet::new(64);
    for replica in 0..8 {
        // The long ttl only saves renewals.
        fleet.join_with(&format!("r{replica}"), |group| group.balance_by_load(true).ttl(30 * SECOND)).await;
    }
    let zipf: Vec<_> = (1..=64).map(|rank| f64::from(rank).powf(-0.7)).collect();
    let mut rng = StdRng::seed_from_u64(1);
    for seconds in [300, 3_600] {
        fleet.take_terms();
        for _ in 0..seconds / 5 {
            fleet.report(&zipf.iter().map(|load| load * rng.random_range(0.2..1.8)).collect::<Vec<_>>());
            sleep(5 * SECOND).await;
        }
    }
    let moves = fleet.take_terms().len();
    let ratio = busiest(&fleet, &zipf) / (zipf.iter().sum::<f64>() / 8.0);
    println!("{moves} moves; the busiest has {ratio:.2} of the mean");
    assert!(moves <= 10 && ratio <= 1.25);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn one_failure_of_a_heavy_shard_moves_no_other_twice() {
    let (fleet, _) = skewed(4, 24, 0).await;
    fleet.report(&[[20.0].as_slice(), &[1.0; 23]].concat());
    sleep(120 * SECOND).await;
    fleet.take_terms();
    fleet.record().fails = Some(|_, shard| shard == 0);
    fleet.stage.force("g/shard/0").await;
    while fleet.take_terms().is_empty() {
        sleep(10 * MS).await;
    }
    fleet.record().fails = None;
    sleep(120 * SECOND).await;
    let terms = fleet.take_terms();
    for shard in 1..24 {
        assert!(terms.iter().filter(|term| term.shard == shard).count() <= 1, "{terms:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_low_load_with_short_bursts_is_balanced_in_the_end() {
    let mut fleet = Fleet::new(6);
    join(&mut fleet, "a").await;
    join(&mut fleet, "b").await;
    fleet.report(&[1000.0, 100.0, 100.0, 100.0, 100.0, 100.0]);
    sleep(150 * SECOND).await;
    assert_eq!(fleet.loads(), [1, 5]);
    for (load, seconds) in [(10.0, 595), (300.0, 5), (10.0, 595)] {
        fleet.report(&[load; 6]);
        sleep(seconds * SECOND).await;
    }
    fleet.assert_balanced();
}
