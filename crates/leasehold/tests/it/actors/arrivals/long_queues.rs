//! More callers want one name than it can serve.

use super::{Limit, arrive, start_nodes};
use crate::actors::{
    metered::Metered,
    sharing::start,
    stage::{MS, SECOND, Stage, name_of},
};
use leasehold::Node;
use leasehold_core::Roster;
use leasehold_testkit::steps::candidacy;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Offers `load` times the capacity to ten nodes. A hold takes its work and two round trips.
async fn check_goodput(work: Duration, latency: Duration, load: u32) {
    let limits = [Limit::Wait(2 * SECOND), Limit::Cancel(2 * SECOND)];
    for (limit, can_wake) in limits.into_iter().flat_map(|limit| [(limit, false), (limit, true)]) {
        let stage = Stage::new();
        let nodes = start_nodes(&stage, &Metered::new(&stage).distant(latency).waking(can_wake), 10).await;
        let capacity = SECOND.div_duration_f64(work + 2 * latency) as u32;
        let late = Instant::now() + 5 * SECOND..Instant::now() + 8 * SECOND;
        let call = |node: &Node| limit.hold(node.lease("l"), work);
        let mut ends =
            Vec::from_iter(arrive(&nodes, load * capacity, 8 * SECOND, call).await.into_iter().flatten());
        ends.sort();
        assert!(ends.windows(2).all(|two| two[1] - two[0] >= work), "I3");
        let percent = 100 * ends.iter().filter(|end| late.contains(end)).count() as u32 / (3 * capacity);
        assert!(percent >= 80, "{percent}% of the capacity with {limit:?}, can wake: {can_wake}");
        assert!(arrive(&nodes, capacity / 2, SECOND, call).await.iter().all(Option::is_some), "I20");
        sleep(SECOND).await;
        assert_eq!(stage.memory.candidates(&name_of("l")).await.unwrap(), [], "I11");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_name_keeps_its_goodput_at_twice_its_capacity() {
    check_goodput(20 * MS, MS, 2).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn extended_a_name_keeps_its_goodput_at_ten_times_its_capacity() {
    check_goodput(20 * MS, MS, 10).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_name_keeps_its_goodput_if_the_overload_makes_only_a_short_queue() {
    check_goodput(90 * MS, 5 * MS, 5).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_long_queue_shares_entries_and_keeps_priorities_and_the_bound_of_its_order() {
    let stage = Stage::new();
    let busy = stage.node("busy").await;
    let nodes = [busy.clone(), busy.clone(), busy, stage.node("quiet").await];
    let _holder = start(stage.node("first").await.lease("l"), 4 * SECOND).await;
    stage.memory.announce(&candidacy("l", "dead"), 60 * SECOND).await.unwrap();
    let mut number = 0;
    let call = |node: &Node| {
        number += 1;
        let priority = i32::from(number % 50 == 0);
        let hold = Limit::Wait(60 * SECOND).hold(node.lease("l").priority(priority), MS);
        let came = Instant::now();
        async move { ((-priority, came), hold.await.expect("I19")) }
    };
    let count_entries = async {
        sleep(2_500 * MS).await;
        stage.memory.candidates(&name_of("l")).await.unwrap().len()
    };
    let begun = Instant::now();
    let (calls, entries) = tokio::join!(arrive(&nodes, 500, 2 * SECOND, call), count_entries);
    assert!(entries < 500, "{entries} entries");
    assert!(begun.elapsed() < 4_500 * MS, "the dead waiter costs one window in ten: {:?}", begun.elapsed());
    for (rank, end) in &calls {
        let ahead = calls.iter().filter(|(other, _)| other <= rank).count() - 1;
        let served_first = calls.iter().filter(|(_, other)| other < end).count();
        let slack = if ahead < 127 { 0 } else { ahead / 63 };
        assert!(served_first <= ahead + slack, "{served_first} were served first, {ahead} were ahead");
    }
}
