//! The requests of a hold, and the entries that the store sends for it.

use super::fleet::{Call, Costs, Fleet, at_most, on_both_stores, simulate};
use crate::actors::stage::{MS, SECOND};
use leasehold::BoxError;
use tokio::time::{Instant, sleep};

/// Each node has `callers` in a loop.
async fn costs(fleet: &std::sync::Arc<Fleet>, callers: usize, call: Call) -> Costs {
    for node in 0..fleet.links.len() {
        for _ in 0..callers {
            fleet.loops(node..node + 1, call).await;
        }
    }
    // Each node has had its turn by then, and knows the length of the roster.
    sleep(500 * MS + (call.work + 2 * MS) * fleet.links.len() as u32 / call.places).await;
    let costs = fleet.measure(SECOND.max(call.work * 30)).await;
    println!("{} nodes: {costs:?}", fleet.links.len());
    costs
}

fn costs_with_sleep(nodes: usize, callers: usize, call: Call) -> Costs {
    simulate(async { costs(&Fleet::start(nodes, true).await, callers, call).await })
}

#[test]
#[ignore = "takes long"]
fn a_few_nodes_send_no_more_requests_if_their_store_can_wake() {
    for (nodes, callers, bound) in [(2, 1, 7.3), (3, 1, 8.3), (3, 8, 4.2), (8, 1, 7.3)] {
        on_both_stores(async |can_wake| {
            let costs = costs(&Fleet::start(nodes, can_wake).await, callers, Call::of(5)).await;
            at_most("requests", costs.requests, bound);
        });
    }
}

#[test]
#[ignore = "takes long"]
fn callers_with_a_short_wait_cost_no_more_if_their_store_can_wake() {
    let call = Call { wait: 100 * MS, ..Call::of(5) };
    let [waking, plain] = [true, false]
        .map(|can_wake| simulate(async { costs(&Fleet::start(30, can_wake).await, 3, call).await }));
    at_most("requests", waking.requests, 1.05 * plain.requests);
    at_most("loss of rate", plain.rate / waking.rate, 1.05);
}

#[test]
#[ignore = "takes long"]
fn a_hold_of_a_hundred_nodes_costs_about_as_much_as_one_of_eight() {
    let few = costs_with_sleep(8, 1, Call::of(5));
    let many = costs_with_sleep(100, 1, Call::of(5));
    at_most("entries", many.entries, 1.2 * few.entries);
    at_most("requests", many.requests, 2.0 * few.requests);
    at_most("loss of rate", few.rate / many.rate, 1.02);
}

#[test]
#[ignore = "takes long"]
fn extended_costs_stay_flat_with_300_nodes_long_work_many_callers_and_semaphores() {
    let semaphore = Call { places: 4, ..Call::of(20) };
    let cases = [
        (8, 300, 1, Call::of(5)),
        (8, 48, 1, Call::of(120)),
        (8, 30, 5, Call::of(5)),
        (32, 100, 1, semaphore),
    ];
    for (few, many, callers, call) in cases {
        let few = costs_with_sleep(few, callers, call);
        let many = costs_with_sleep(many, callers, call);
        at_most("entries", many.entries, 1.5 * few.entries);
        at_most("requests", many.requests, 2.5 * few.requests);
        at_most("loss of rate", few.rate / many.rate, 1.02);
    }
}

#[test]
#[ignore = "takes long"]
fn extended_during_long_holds_a_sleeper_sends_about_one_request_a_second() {
    on_both_stores(async |can_wake| {
        let costs = costs(&Fleet::start(48, can_wake).await, 1, Call::of(1_000)).await;
        at_most("requests a second", costs.requests * costs.rate, 60.0);
    });
}

#[test]
fn the_loss_of_a_tenth_of_the_wake_ups_costs_no_time() {
    let healthy = costs_with_sleep(20, 1, Call::of(20));
    let lossy = simulate(async {
        let fleet = Fleet::start(20, true).await;
        fleet.links.iter().for_each(|link| link.state().wake_up_loss = 0.1);
        costs(&fleet, 1, Call::of(20)).await
    });
    at_most("loss of rate", healthy.rate / lossy.rate, 1.05);
}

#[test]
fn nodes_that_may_not_subscribe_to_wake_ups_stay_awake() {
    let healthy = costs_with_sleep(20, 1, Call::of(20));
    let deaf = simulate(async {
        let fleet = Fleet::start(20, true).await;
        fleet.links.iter().for_each(|link| link.state().refuses_wake_ups = true);
        costs(&fleet, 1, Call::of(20)).await
    });
    at_most("loss of rate", healthy.rate / deaf.rate, 1.05);
}

#[test]
fn nodes_that_cannot_wake_keep_their_place_among_those_that_sleep() {
    simulate(async {
        let fleet = Fleet::start(24, true).await;
        fleet.links.iter().step_by(2).for_each(|link| link.state().can_wake = false);
        let costs = costs(&fleet, 1, Call::of(20)).await;
        at_most("time for a hold", 1.0 / costs.rate, 0.023);
        at_most("longest wait", fleet.longest_wait(|_| true), 24 * 23 * MS);
    });
}

#[test]
#[ignore = "takes long"]
fn the_fleet_sleeps_again_after_an_alarm() {
    simulate(async {
        let fleet = Fleet::start(100, true).await;
        let before = costs(&fleet, 1, Call::of(20)).await;
        // All nodes stall, so those that wake first find the lease free, and overtake the head.
        for (number, link) in fleet.links.iter().enumerate() {
            link.state().stalled_until = Instant::now() + if number % 4 == 0 { MS } else { 5 * SECOND };
        }
        sleep(8 * SECOND).await;
        let after = fleet.measure(SECOND).await;
        at_most("entries", after.entries, 1.2 * before.entries);
        at_most("loss of rate", before.rate / after.rate, 1.05);
    });
}

#[test]
fn a_name_that_returns_is_read_beside_its_roster_and_a_name_of_one_node_is_not() {
    on_both_stores(async |can_wake| {
        let fleet = Fleet::start(2, can_wake).await;
        // Returns the round trips and the requests of a hold whose node has no recent copy of the roster.
        let hold = async |node: usize| {
            sleep(100 * MS).await;
            let began = Instant::now();
            let requests = fleet.links[node].state().requests;
            assert!(fleet.hold(node, Call::of(0)).await);
            (began.elapsed().as_millis(), fleet.links[node].state().requests - requests)
        };
        hold(0).await;
        assert_eq!(hold(0).await, (3, 3));
        hold(1).await;
        assert_eq!(hold(0).await, (4, 4), "the first return is not foreseen");
        for _ in 0..3 {
            hold(1).await;
            assert_eq!(hold(0).await, (3, 4));
        }
        assert_eq!(hold(0).await, (3, 4));
        assert_eq!(hold(0).await, (3, 3));
    });
}

/// The answers are so slow that the roster is read again after the first request, which has fetched the lease.
#[test]
fn a_name_that_only_another_node_has_used_is_not_read_after_its_first_request() {
    simulate(async {
        let fleet = Fleet::start(2, true).await;
        fleet.links[0].state().round_trip = 80 * MS;
        let mut requests = Vec::new();
        for name in ["a", "b", "c", "d"] {
            for node in [1, 0] {
                fleet.links[0].state().requests = 0;
                let work = async |_| Ok::<_, BoxError>(());
                let _ = fleet.nodes[node].lease(name).hold_scoped(work).await.unwrap();
            }
            requests.push(fleet.links[0].state().requests);
        }
        // The marks, the roster twice, and three swaps. The first hold also reads the floor.
        assert_eq!(requests[1..], [6, 6, 6]);
    });
}
