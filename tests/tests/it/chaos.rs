//! Three candidates run through a minute of random faults, and every invariant is checked in their logs. `cargo xtask
//! chaos` runs longer. [`holds`] does the same with shared holds and several names.

mod arena;
mod holds;
mod trouble;

use arena::Arena;
use leasehold_testkit::history::{i10_progress, safety};
use leasehold_tests::Site;
use std::{env, time::Duration};

/// `cargo xtask chaos` selects a store by the name of its module.
mod extended {
    macro_rules! on {
        ($($module:ident $backend:ident $(and $holds:ident)?),*) => {$(
            mod $module {
                use leasehold_tests::{Backend, Site};

                #[test]
                fn real_deadline_no_invariant_breaks_in_whatever_trouble() {
                    crate::chaos::play(&Site::new(Backend::$backend, crate::REPLICA));
                }

                $(#[test]
                fn real_deadline_sharers_writers_and_crossed_names_keep_each_other_out() {
                    let site = Site::new(Backend::$backend, crate::REPLICA);
                    crate::chaos::$holds::play(&site, crate::chaos::seed(), crate::chaos::length());
                })?
            }
        )*};
    }

    on!(redis Redis and holds, postgres Postgres and holds, etcd Etcd and holds, consul Consul and holds);
    on!(sqlite Sqlite, zookeeper ZooKeeper, bucket Bucket, kubernetes Kubernetes);
}

/// I10: a vacancy is filled within a ttl and a few requests. The rest is slack for stalled processes.
const PROGRESS: Duration = Duration::from_secs(15);

fn seed() -> u64 {
    let seed = match env::var("LEASEHOLD_SEED") {
        Ok(seed) => seed.parse().expect("LEASEHOLD_SEED is a number"),
        Err(_) => rand::random(),
    };
    // Shown if the test fails.
    eprintln!("to throw the same dice again: LEASEHOLD_SEED={seed}");
    seed
}

fn length() -> Duration {
    match env::var("LEASEHOLD_CHAOS") {
        Ok(length) => humantime::parse_duration(&length).expect("LEASEHOLD_CHAOS is a duration"),
        Err(_) => Duration::from_secs(60),
    }
}

fn play(site: &Site) {
    let mut arena = Arena::open(site, seed());
    arena.pause_with_a_write_in_hand();
    arena.trouble(length());
    let (ttl, history) = (arena.ttl, arena.heal_and_report());

    let violations: Vec<_> = safety(&history).iter().map(ToString::to_string).collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    let until = history.last().map_or(0, |event| event.at);
    let late = i10_progress::check(&history, ttl + PROGRESS, until);
    assert!(late.is_empty(), "{late:#?}");
}
