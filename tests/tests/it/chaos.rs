//! Three candidates, a minute of trouble by dice, and every invariant over what was logged. `cargo xtask chaos` plays longer.

mod arena;
mod trouble;

use arena::Arena;
use leasehold_testkit::history::{Traffic, i10_progress, safety};
use leasehold_tests::{Site, on_every_store};
use std::{env, time::Duration};

on_every_store!(no_invariant_breaks_in_whatever_trouble);
/// A vacancy with willing candidates is filled within a ttl and a few requests; the rest is for a machine that is busy
/// with other tests (I10).
const PROGRESS: Duration = Duration::from_secs(6);

fn no_invariant_breaks_in_whatever_trouble(site: &Site) {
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
    let (ttl, report) = (arena.ttl(), arena.heal_and_report());

    let violations: Vec<_> = safety(&report.history).iter().map(ToString::to_string).collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    // Without enough of everything, no violation would mean nothing.
    let needed =
        Traffic { grants: 5, takeovers: 4, expiries: 1, accepted: 300, refused: 1, ..Traffic::default() };
    let traffic = needed.check(&report.history).unwrap_or_else(|vacuous| panic!("{vacuous}"));
    let until = report.history.last().map_or(0, |event| event.at);
    let late = i10_progress::check(&report.history, ttl + PROGRESS, until);
    assert!(late.is_empty(), "{late:#?}");
    eprintln!(
        "{:?}\n{traffic:?}\nlongest time without a write: {:?}",
        report.troubles, report.longest_silence
    );
}
