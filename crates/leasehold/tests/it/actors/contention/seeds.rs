//! Seeded fleets that are large enough to sleep, with mixed settings and all faults at once. Holders must never
//! overlap, the lease must not stay idle, and once the faults are over the order must return.

use super::fleet::{Call, Fleet, PATIENT, at_most, simulate};
use crate::actors::stage::{MS, SECOND};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{ops::Range, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, sleep_until};

const WORK_MS: u64 = 60;
const FAULTY_TIME: Duration = Duration::from_secs(8);
/// The entries of dead sharers, and of dead waiters for a semaphore, last four ttls.
const RECOVERY_TIME: Duration = Duration::from_secs(42);
/// A dead holder costs its ttl, and the dead waiters behind it 32 windows. A stalled node that has asked for a
/// longer window costs that too.
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

#[derive(Default)]
struct Callers {
    count: u32,
    sharing_nodes: Vec<usize>,
}

/// Starts the callers of each node, and gives it its lasting flaws.
async fn start_callers(fleet: &Arc<Fleet>, places: u32, rng: &mut StdRng) -> Callers {
    let mut callers = Callers::default();
    for (node, link) in fleet.links.iter().enumerate() {
        link.state().can_wake = rng.random_bool(0.85);
        link.state().refuses_wake_ups = rng.random_bool(0.05);
        link.state().round_trip = rng.random_range(1..=3) * MS;
        for _ in 0..rng.random_range(1..=2) {
            let is_shared = places == 1 && rng.random_bool(0.08);
            let is_hasty = node % 4 == 3;
            let call = Call { places, is_shared, ..Call::of(WORK_MS * u64::from(places)) };
            fleet.spawn_loop(node, move |fleet| Call {
                wait: if is_hasty { fleet.random_time(100..=2_000) } else { PATIENT },
                ..call
            });
            callers.count += 1;
            if is_shared {
                callers.sharing_nodes.push(node);
            }
            sleep(MS).await;
        }
    }
    callers
}

async fn inject_faults(fleet: &Arc<Fleet>, places: u32, rng: &mut StdRng) {
    let loss = [0.0, 0.1, 0.5, 1.0][rng.random_range(0..4)];
    fleet.links.iter().for_each(|link| link.state().wake_up_loss = loss);
    let end = Instant::now() + FAULTY_TIME;
    while Instant::now() < end {
        sleep(rng.random_range(50..600) * MS).await;
        let node = rng.random_range(0..fleet.links.len());
        let until = Instant::now() + rng.random_range(100..1_500) * MS;
        let mut link = fleet.links[node].state();
        match rng.random_range(0..10) {
            // A caller that does not queue, or one that passes the others.
            8 | 9 => {
                let (wait, priority) = if rng.random() { (Duration::ZERO, 0) } else { (PATIENT, 1) };
                let call = Call { wait, priority, places, ..Call::of(5 * WORK_MS) };
                let fleet = fleet.clone();
                tokio::spawn(async move { fleet.hold(node, call).await });
            }
            // The first nodes survive.
            0 | 1 if node >= 4 => link.is_cut = true,
            0..=3 => link.stalled_until = until,
            4 | 5 => link.deaf_until = until,
            _ => link.fails_reads = !link.fails_reads,
        }
    }
    for link in &fleet.links {
        link.state().wake_up_loss = 0.0;
        link.state().fails_reads = false;
    }
}

async fn run(seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let places = if seed % 4 == 3 { 2 } else { 1 };
    let nodes = rng.random_range(12..=20) + 10 * (places as usize - 1);
    let fleet = Fleet::with_seed(nodes, true, seed).await;
    let began = Instant::now();
    let Callers { count: callers, sharing_nodes } = start_callers(&fleet, places, &mut rng).await;
    inject_faults(&fleet, places, &mut rng).await;
    sleep(if places == 1 { LONGEST_PAUSE } else { RECOVERY_TIME }).await;

    // In one round, each caller has a turn.
    let round = callers * (WORK_MS as u32 + 12) * MS;
    let healed_at = Instant::now();
    sleep(round + SECOND).await;
    let holds = fleet.holds();
    // A caller that asks in a tight loop sends hundreds of requests a second.
    let busiest = fleet.links.iter().map(|link| link.state().requests).max().unwrap();
    at_most(
        &format!("seed {seed}: requests of a node in a second"),
        busiest / began.elapsed().as_secs() as usize,
        60,
    );
    for (node, link) in fleet.links.iter().enumerate() {
        let is_served = holds.iter().any(|hold| hold.node == node && hold.began >= healed_at);
        assert!(is_served || link.state().is_cut || node % 4 == 3, "seed {seed}: node {node} starves");
    }
    // A dead sharer gets another window now and then, until its entry has expired.
    let mut clean_at = healed_at;
    if sharing_nodes.iter().any(|node| fleet.links[*node].state().is_cut) {
        clean_at += RECOVERY_TIME.saturating_sub(LONGEST_PAUSE);
        sleep_until(clean_at + round).await;
    }
    let beginnings: Vec<_> = fleet.holds().iter().map(|hold| hold.began).chain([Instant::now()]).collect();
    let longest_pause = |from: Instant| {
        beginnings.windows(2).filter(|pair| pair[0] >= from).map(|pair| pair[1] - pair[0]).max().unwrap()
    };
    at_most(&format!("seed {seed}: longest pause"), longest_pause(beginnings[0]), LONGEST_PAUSE);
    at_most(&format!("seed {seed}: pause after the faults"), longest_pause(clean_at), 300 * MS);
}

fn search(seeds: Range<u64>) {
    let first: u64 = std::env::var("LEASEHOLD_SEED").map_or(0, |seed| seed.parse().unwrap());
    for seed in seeds {
        simulate(run(first + seed));
    }
}

#[test]
#[ignore = "takes long"]
fn sleeping_fleets_make_progress_under_faults() {
    search(0..4);
}

#[test]
#[ignore = "takes long"]
fn extended_sleeping_fleets_make_progress_under_faults() {
    search(4..24);
}
