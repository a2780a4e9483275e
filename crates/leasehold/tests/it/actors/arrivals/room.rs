//! Callers whom admission must leave alone: the store has room for them, or they are not the impatient ones.

use super::{
    fleet::{Callers, Fleet, failed},
    server::{Server, TimeLimit},
};
use crate::actors::stage::{MS, SECOND, Stage};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const REQUESTS: Callers =
    Callers { names: None, wait: Duration::from_millis(500), timeout: Duration::from_secs(1) };

/// One node, after some time at a quick store without a limit of capacity.
async fn calm_fleet(stage: &Stage) -> Fleet {
    let fleet = Fleet::start(stage, Server::new(stage, None, TimeLimit::OfRedis), 1).await;
    fleet.server.set_distance(|_| 2 * MS);
    fleet.offer(REQUESTS, 100, 5 * SECOND).await;
    fleet
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_latency_that_jumps_or_flaps_fails_no_call() {
    for (even, odd) in [(130 * MS, 130 * MS), (250 * MS, 2 * MS)] {
        let stage = Stage::new();
        let fleet = calm_fleet(&stage).await;
        let begun = Instant::now();
        fleet.server.set_distance(move |_| if begun.elapsed().as_secs() % 4 < 2 { even } else { odd });
        assert_eq!(failed(&fleet.offer(REQUESTS, 100, 10 * SECOND).await), 0, "{even:?} and {odd:?}");
    }
}

/// An acquire of a new name takes two round trips, so the headroom below the target is small.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_far_store_with_spikes_of_latency_soon_serves_a_rising_load() {
    let stage = Stage::new();
    let fleet = Fleet::start(&stage, Server::new(&stage, None, TimeLimit::OfRedis), 1).await;
    fleet.server.set_distance(|_| 150 * MS);
    fleet.offer(REQUESTS, 10, 4 * SECOND).await;
    let begun = Instant::now();
    fleet
        .server
        .set_distance(move |_| if begun.elapsed().as_millis() % 2000 < 300 { 300 * MS } else { 150 * MS });
    let calls = fleet.offer(REQUESTS, 150, 15 * SECOND).await;
    assert_eq!(failed(calls.iter().filter(|call| call.begun > begun + 10 * SECOND)), 0, "I19");
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_slow_or_dead_part_of_the_store_fails_no_call_for_other_names() {
    const fn is_healthy(number: u32) -> bool {
        !number.is_multiple_of(3)
    }
    for (delay, rate) in [(SECOND, 100), (3_600 * SECOND, 40)] {
        let stage = Stage::new();
        let fleet = calm_fleet(&stage).await;
        fleet.server.set_distance(move |name| {
            let number = name.strip_prefix("order/").map(|number| number.parse().unwrap());
            if number.is_none_or(is_healthy) { 2 * MS } else { delay }
        });
        let calls = fleet.offer(REQUESTS, rate, 10 * SECOND).await;
        assert_eq!(failed(calls.iter().filter(|call| is_healthy(call.number))), 0, "I21: {delay:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_few_hasty_callers_fail_no_patient_worker() {
    let stage = Stage::new();
    let fleet = Fleet::start(&stage, Server::new(&stage, Some(180), TimeLimit::OfRedis), 1).await;
    let patient = Callers { wait: 5 * SECOND, ..Callers::ORDERS };
    let end = Instant::now() + 25 * SECOND;
    let work = async |worker: u32| {
        sleep(worker * 20 * MS).await;
        let mut failures = 0;
        while Instant::now() < end {
            failures += u32::from(!patient.hold(fleet.nodes[0].lease(format!("worker/{worker}"))).await);
        }
        failures
    };
    let hasty = fleet.offer(Callers { timeout: 300 * MS, ..patient }, 3, 25 * SECOND);
    let (failures, _) = tokio::join!(join_all((0..200).map(work)), hasty);
    assert_eq!(failures.into_iter().sum::<u32>(), 0, "I21");
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_batch_of_patient_holds_fails_no_request_beside_it() {
    let stage = Stage::new();
    let fleet = Fleet::start(&stage, Server::new(&stage, Some(180), TimeLimit::OfRedis), 1).await;
    fleet.offer(REQUESTS, 10, 3 * SECOND).await;
    let patient = Callers { wait: 600 * SECOND, ..Callers::ORDERS };
    let batch = join_all((0..600).map(|at| patient.hold(fleet.nodes[0].lease(format!("batch/{at}")))));
    let (batch, requests) =
        tokio::join!(batch, fleet.offer(Callers { timeout: 2 * SECOND, ..REQUESTS }, 10, 10 * SECOND));
    assert!(batch.into_iter().all(|is_served| is_served));
    assert_eq!(failed(&requests), 0, "I21");
}
