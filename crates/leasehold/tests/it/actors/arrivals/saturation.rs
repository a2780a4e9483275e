//! Callers that contend for names at a store which is itself the bottleneck.

use super::{Limit, arrive, start_nodes};
use crate::actors::{
    metered::Metered,
    sharing::start,
    stage::{MS, SECOND, Stage, TTL},
};
use futures_util::future::join_all;
use leasehold::Node;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Offers a multiple of what callers in loops get, to a store at which a long roster costs more than a short one.
async fn check_goodput(load: u32, limit: Limit) {
    let stage = Stage::new();
    let store = Metered::new(&stage).with_cost_and_limit(5 * MS, TTL).with_entry_cost(MS);
    let nodes = start_nodes(&stage, &store, 3).await;
    let hold_in_a_loop = async |node: &Node| {
        let end = Instant::now() + 4 * SECOND;
        let mut holds = 0;
        while Limit::Wait(TTL).hold(node.lease("l"), MS).await.unwrap() < end {
            holds += 1;
        }
        holds
    };
    let capacity = join_all(nodes.iter().map(hold_in_a_loop)).await.into_iter().sum::<u32>() / 4;
    let late = Instant::now() + 8 * SECOND..Instant::now() + 12 * SECOND;
    let call = |node: &Node| limit.hold(node.lease("l"), MS);
    let patient = async {
        sleep(6 * SECOND).await;
        timeout(60 * SECOND, nodes[0].lease("l").hold(|_| async {})).await
    };
    let (ends, patient) = tokio::join!(arrive(&nodes, load * capacity, 12 * SECOND, call), patient);
    assert!(matches!(patient, Ok(Ok(_))), "I19");
    let percent =
        100 * ends.iter().flatten().filter(|end| late.contains(end)).count() as u32 / (4 * capacity);
    println!("{load} times {capacity} a second, {limit:?}: {percent}%");
    assert!(percent >= 80);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn the_roster_of_an_overloaded_name_does_not_take_up_the_store() {
    for load in [2, 10] {
        check_goodput(load, Limit::Wait(SECOND)).await;
        check_goodput(load, Limit::Cancel(SECOND)).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn short_waits_for_fifty_names_keep_their_goodput() {
    let stage = Stage::new();
    let nodes = start_nodes(&stage, &Metered::new(&stage).with_cost_and_limit(10 * MS, TTL), 1).await;
    let late = Instant::now() + 10 * SECOND..Instant::now() + 15 * SECOND;
    let mut number = 0;
    let call = |node: &Node| {
        number += 1;
        Limit::Wait(100 * MS).hold(node.lease(format!("account/{}", number % 50)), MS)
    };
    let ends = arrive(&nodes, 300, 15 * SECOND, call).await;
    let served = ends.iter().flatten().filter(|end| late.contains(end)).count();
    // A hold takes three requests, so the store allows 166 in that time. Callers that meet also need entries.
    assert!(served >= 110, "{served}");
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn writers_that_give_up_share_their_reads_of_the_sharers() {
    let stage = Stage::new();
    let store = Metered::new(&stage).distant(50 * MS);
    let nodes = start_nodes(&stage, &store, 1).await;
    let _reader = start(stage.sound("r").await.lease("l").shared(), TTL).await;
    arrive(&nodes, 500, 2 * SECOND, |node| Limit::Cancel(SECOND).hold(node.lease("l"), MS)).await;
    let reads = store.take_counts().of("get lease");
    assert!(reads < 200, "{reads}");
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn one_cancelled_caller_does_not_fail_a_burst() {
    let stage = Stage::new();
    let nodes = start_nodes(&stage, &Metered::new(&stage).with_cost_and_limit(MS, TTL), 1).await;
    let call = |number: u32| Limit::Wait(Duration::ZERO).hold(nodes[0].lease(format!("order/{number}")), MS);
    for number in 0..40 {
        call(number).await;
    }
    let hasty = async {
        sleep(1_500 * MS).await;
        Limit::Cancel(10 * MS).hold(nodes[0].lease("other"), MS).await
    };
    let (burst, _) = tokio::join!(join_all((40..1_340).map(call)), hasty);
    assert!(burst.iter().all(Option::is_some));
}
