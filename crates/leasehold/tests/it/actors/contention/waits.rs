//! The longest waits of callers, and the longest pauses of a lease, beside each kind of trouble.

use super::fleet::{Call, Fleet, PATIENT, at_most, on_both_stores};
use crate::actors::stage::{MS, SECOND};
use std::time::Duration;
use tokio::time::{Instant, sleep};

fn longest(gaps: Vec<Duration>) -> Duration {
    gaps.into_iter().max().unwrap()
}

#[test]
fn twelve_nodes_are_served_in_order_two_round_trips_apart() {
    on_both_stores(async |can_wake| {
        let fleet = Fleet::start(12, can_wake).await;
        fleet.loops(0..12, Call::of(20)).await;
        at_most("longest gap", longest(fleet.gaps(100).await.split_off(12)), 2 * MS);
        assert!(fleet.holds()[12..].is_sorted_by_key(|hold| hold.asked));
    });
}

#[test]
fn an_urgent_caller_passes_the_sleepers_and_a_modest_one_waits_behind_them() {
    on_both_stores(async |can_wake| {
        let fleet = Fleet::start(14, can_wake).await;
        fleet.loops(2..14, Call::of(20)).await;
        sleep(500 * MS).await;
        for _ in 0..10 {
            sleep(fleet.random_time(0..=200)).await;
            assert!(fleet.hold(0, Call { priority: 1, ..Call::of(20) }).await);
        }
        at_most("longest wait", fleet.longest_wait(|node| node == 0), 100 * MS);
        assert!(!fleet.hold(1, Call { priority: -1, wait: SECOND, ..Call::of(20) }).await);
    });
}

#[test]
#[ignore = "takes long"]
fn a_node_that_keeps_stalling_is_served() {
    for readers in [0, 6] {
        on_both_stores(async |can_wake| {
            let fleet = Fleet::start(14, can_wake).await;
            fleet.loops(0..14 - readers, Call::of(20)).await;
            fleet.loops(14 - readers..14, Call { is_shared: true, ..Call::of(20) }).await;
            sleep(500 * MS).await;
            fleet.keep_stalling(0);
            sleep(8 * SECOND).await;
            at_most("longest wait", fleet.longest_wait(|_| true), 2_200 * MS);
        });
    }
}

#[test]
#[ignore = "takes long"]
fn a_far_node_is_served() {
    on_both_stores(async |can_wake| {
        let fleet = Fleet::start(14, can_wake).await;
        fleet.links[0].state().round_trip = 150 * MS;
        fleet.loops(0..14, Call::of(20)).await;
        sleep(8 * SECOND).await;
        at_most("longest wait", fleet.longest_wait(|_| true), 2_200 * MS);
    });
}

#[test]
#[ignore = "takes long"]
fn a_fleet_in_which_all_are_slow_keeps_its_order() {
    on_both_stores(async |can_wake| {
        let fleet = Fleet::start(14, can_wake).await;
        fleet.links.iter().for_each(|link| link.state().round_trip = 150 * MS);
        fleet.loops(0..14, Call::of(20)).await;
        sleep(20 * SECOND).await;
        println!("{:?}", fleet.measure(40 * SECOND).await);
        // A hold takes about four round trips.
        at_most("longest wait", fleet.longest_wait(|_| true), 2 * 14 * 620 * MS);
    });
}

#[test]
#[ignore = "takes long"]
fn writers_and_readers_take_turns() {
    for (writers, bound) in [(8, 350), (20, 600)] {
        on_both_stores(async |can_wake| {
            let fleet = Fleet::start(writers + 6, can_wake).await;
            fleet.loops(0..writers, Call::of(20)).await;
            fleet.loops(writers..writers + 6, Call { is_shared: true, ..Call::of(20) }).await;
            sleep(4 * SECOND).await;
            at_most("longest wait", fleet.longest_wait(|_| true), bound * MS);
        });
    }
}

#[test]
#[ignore = "takes long"]
fn a_second_without_events_delays_nobody_for_long() {
    for deaf_nodes in [1, 12] {
        on_both_stores(async |can_wake| {
            let fleet = Fleet::start(12, can_wake).await;
            fleet.loops(0..12, Call::of(20)).await;
            sleep(500 * MS).await;
            fleet.links[..deaf_nodes]
                .iter()
                .for_each(|link| link.state().deaf_until = Instant::now() + SECOND);
            sleep(5 * SECOND).await;
            at_most("longest wait", fleet.longest_wait(|_| true), 2 * SECOND);
        });
    }
}

#[test]
#[ignore = "takes long"]
fn two_hundred_callers_on_ten_nodes_are_served_in_turn() {
    on_both_stores(async |can_wake| {
        let fleet = Fleet::start(10, can_wake).await;
        for node in 0..10 {
            for _ in 0..20 {
                fleet.loops(node..node + 1, Call::of(5)).await;
            }
        }
        sleep(3_500 * MS).await;
        at_most("longest wait", fleet.longest_wait(|_| true), 1_800 * MS);
    });
}

/// Nobody arrives after the deaths, so only those who wait already can notice them.
#[test]
fn the_lease_passes_dead_waiters() {
    for (nodes, dead, bound) in [(12, 1, 130), (7, 4, 450), (12, 3, 330), (12, 4, 2_200), (60, 57, 3_230)] {
        on_both_stores(async |can_wake| {
            let fleet = Fleet::start(nodes, can_wake).await;
            fleet.line_up(nodes, 3 * SECOND, |_| PATIENT).await;
            fleet.kill(1..1 + dead);
            let gaps = fleet.gaps(nodes - dead).await;
            println!("{dead} of {nodes}: idle for {:?}", gaps.iter().sum::<Duration>());
            at_most("longest pause", longest(gaps), bound * MS);
        });
    }
}

#[test]
fn callers_with_a_short_wait_get_a_free_lease_behind_dead_waiters() {
    on_both_stores(async |can_wake| {
        let fleet = Fleet::start(12, can_wake).await;
        fleet.line_up(11, SECOND, |_| PATIENT).await;
        fleet.kill(1..11);
        fleet.gaps(1).await;
        for wait in [600, 600, 30, 1] {
            assert!(fleet.hold(11, Call { wait: wait * MS, ..Call::of(0) }).await, "{wait} ms");
        }
    });
}

#[test]
fn jobs_of_cron_follow_each_other_without_a_pause() {
    on_both_stores(async |can_wake| {
        let fleet = Fleet::start(50, can_wake).await;
        fleet.line_up(50, 3 * SECOND, |_| PATIENT).await;
        at_most("idle time", fleet.gaps(50).await.iter().sum(), 250 * MS);
    });
}

#[test]
fn sleepers_take_over_from_waiters_that_have_given_up() {
    let choices: [fn(usize) -> bool; 2] = [|node| node % 2 == 1, |node| (1..=20).contains(&node)];
    for is_hasty in choices {
        on_both_stores(async |can_wake| {
            let fleet = Fleet::start(40, can_wake).await;
            fleet.line_up(40, 3 * SECOND, |node| if is_hasty(node) { 2_700 * MS } else { PATIENT }).await;
            at_most("longest pause", longest(fleet.gaps(20).await), 400 * MS);
        });
    }
}

/// Nobody is slow or dead. In the order of arrival, a caller waits for one hold of 22 ms for each other node.
fn check_patient_beside_hasty(nodes: usize, seed: u64, time: Duration) {
    on_both_stores(async |can_wake| {
        let fleet = Fleet::with_seed(nodes, can_wake, seed).await;
        for node in 0..nodes {
            let is_hasty = node % 2 == 1;
            fleet.spawn_loop(node, move |fleet| Call {
                wait: if is_hasty { fleet.random_time(5..=300) } else { PATIENT },
                ..Call::of(20)
            });
            sleep(2 * MS).await;
        }
        println!("{nodes} nodes: {:?}", fleet.measure(time).await);
        at_most("longest wait", fleet.longest_wait(|node| node % 2 == 0), 600 * MS);
    });
}

#[test]
#[ignore = "takes long"]
fn patient_callers_do_not_starve_beside_those_that_give_up() {
    check_patient_beside_hasty(12, 0, 4 * SECOND);
}

#[test]
#[ignore = "takes long"]
fn extended_patient_callers_do_not_starve_in_fleets_of_other_sizes() {
    for nodes in [4, 8, 12, 20] {
        for seed in 1..4 {
            check_patient_beside_hasty(nodes, seed, 6 * SECOND);
        }
    }
}

/// The hasty callers never leave the lease free for as long as the patient one would give the dead waiter.
#[test]
fn a_patient_caller_passes_a_dead_waiter_beside_hasty_callers() {
    on_both_stores(async |can_wake| {
        let fleet = Fleet::start(5, can_wake).await;
        fleet.line_up(3, SECOND, |_| PATIENT).await;
        fleet.kill(1..2);
        fleet.loops(3..5, Call { wait: 150 * MS, ..Call::of(20) }).await;
        sleep(3 * SECOND).await;
        at_most("longest wait", fleet.longest_wait(|node| node == 2), 1_600 * MS);
    });
}

/// The first caller of the last node sleeps, and its urgent one is refused.
#[test]
fn a_refused_caller_beside_a_sleeper_waits_for_the_release() {
    on_both_stores(async |can_wake| {
        let fleet = Fleet::start(14, can_wake).await;
        fleet.loops(0..1, Call::of(5_000)).await;
        sleep(10 * MS).await;
        for node in 1..14 {
            fleet.loops(node..node + 1, Call::of(5)).await;
            sleep(5 * MS).await;
        }
        sleep(500 * MS).await;
        let before = fleet.links[13].state().requests;
        fleet.loops(13..14, Call { priority: 1, ..Call::of(5) }).await;
        sleep(SECOND).await;
        let requests = fleet.links[13].state().requests - before;
        at_most("requests", requests, 10);
    });
}

/// Readers and nodes that cannot be woken pass the dead waiters, and wake nobody.
#[test]
#[ignore = "takes long"]
fn sleepers_pass_dead_waiters_while_others_keep_the_lease_busy() {
    for is_shared in [false, true] {
        on_both_stores(async |can_wake| {
            let fleet = Fleet::start(17, can_wake).await;
            fleet.line_up(14, 4 * SECOND, |_| PATIENT).await;
            fleet.links[14..].iter().for_each(|link| link.state().can_wake = can_wake && is_shared);
            fleet.loops(14..17, Call { is_shared, ..Call::of(100) }).await;
            fleet.kill(1..10);
            let killed_at = Instant::now();
            while !fleet.holds().iter().any(|hold| hold.node == 10) && killed_at.elapsed() < 30 * SECOND {
                sleep(50 * MS).await;
            }
            at_most("wait of the first living waiter", killed_at.elapsed(), 3_300 * MS);
        });
    }
}

/// Each try begins a term, so that no vacancy lasts.
#[test]
#[ignore = "takes long"]
fn sleepers_pass_dead_waiters_between_tries() {
    for period in [1_000, 1_300, 1_600] {
        on_both_stores(async |can_wake| {
            let fleet = Fleet::start(15, can_wake).await;
            fleet.line_up(14, 4 * SECOND, |_| PATIENT).await;
            fleet.kill(1..10);
            let killed_at = Instant::now();
            while !fleet.holds().iter().any(|hold| hold.node == 10) && killed_at.elapsed() < 30 * SECOND {
                fleet.hold(14, Call { wait: Duration::ZERO, ..Call::of(5) }).await;
                sleep(period * MS).await;
            }
            at_most("wait of the first living waiter", killed_at.elapsed(), 4_000 * MS);
        });
    }
}
