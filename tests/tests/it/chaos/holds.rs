//! Sharers, writers and holds of two names in either order run through random faults, beside sharers and a writer of the
//! last release.

mod fleet;
mod history;
mod roles;

use fleet::Fleet;
use leasehold_tests::{History, Site};
use std::time::Duration;

pub(super) fn play(site: &Site, seed: u64, length: Duration) {
    let mut fleet = Fleet::start(site, seed);
    let end = History::now() + length.as_nanos() as u64;
    // A slow machine needs longer until there is enough to check.
    while History::now() < end || !fleet.history().traffic().is_enough() {
        fleet.meet_trouble();
    }
    let history = fleet.finish();
    eprintln!("{:?}", history.traffic());
    let violations = history.violations();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}
