//! Three candidates run through a minute of random faults, and every invariant is checked in their logs. `cargo xtask
//! chaos` runs longer.

mod arena;
mod trouble;

use arena::Arena;
use leasehold_testkit::history::{i10_progress, safety};
use leasehold_tests::Site;
use std::{env, time::Duration};

/// `cargo xtask chaos` selects a store by the name of its module.
mod extended {
    macro_rules! on {
        ($($module:ident $backend:ident),*) => {$(
            mod $module {
                use leasehold_tests::{Backend, Site};

                #[test]
                fn real_deadline_no_invariant_breaks_in_whatever_trouble() {
                    crate::chaos::play(&Site::new(Backend::$backend, crate::REPLICA));
                }
            }
        )*};
    }

    on!(sqlite Sqlite, redis Redis, postgres Postgres, etcd Etcd, zookeeper ZooKeeper);
    on!(consul Consul, bucket Bucket, kubernetes Kubernetes);
}

/// I10: a vacancy is filled within a ttl and a few requests. The rest is slack for stalled processes.
const PROGRESS: Duration = Duration::from_secs(15);

fn play(site: &Site) {
    let seed = match env::var("LEASEHOLD_SEED") {
        Ok(seed) => seed.parse().expect("LEASEHOLD_SEED is a number"),
        Err(_) => rand::random(),
    };
    let length = match env::var("LEASEHOLD_CHAOS") {
        Ok(length) => humantime::parse_duration(&length).expect("LEASEHOLD_CHAOS is a duration"),
        Err(_) => Duration::from_secs(60),
    };
    // Shown if the test fails.
    eprintln!("to throw the same dice again: LEASEHOLD_SEED={seed}");
    let mut arena = Arena::open(site, seed);
    arena.pause_with_a_write_in_hand();
    arena.trouble(length);
    let (ttl, history) = (arena.ttl, arena.heal_and_report());

    let violations: Vec<_> = safety(&history).iter().map(ToString::to_string).collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    let until = history.last().map_or(0, |event| event.at);
    let late = i10_progress::check(&history, ttl + PROGRESS, until);
    assert!(late.is_empty(), "{late:#?}");
}
