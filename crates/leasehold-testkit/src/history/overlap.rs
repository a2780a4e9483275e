//! Finds work of two terms that ran at the same time.
//!
//! A *term* is the time for which one replica holds a lease under one fencing token.

use super::{
    Event, Violation, What,
    terms::{Pauses, by_lease},
};
use std::{cmp::Ordering, collections::BTreeSet};

/// Two overlapping intervals of work, in different terms of one lease.
#[derive(Debug, Clone, Copy)]
pub struct Overlap<'a> {
    /// The work under the lower fencing token.
    pub old: &'a Event,
    /// The work under the higher fencing token.
    pub new: &'a Event,
}

/// Returns every pair of overlapping intervals of work that belong to different terms of one lease.
#[must_use]
pub fn overlaps(history: &[Event]) -> Vec<Overlap<'_>> {
    let mut pairs = Vec::new();
    for events in by_lease(history).into_values() {
        // The intervals that have not ended when the next begins. A correct history has few.
        let mut open: Vec<&Event> = Vec::new();
        for Work { start, event } in work_by_start(&events) {
            open.retain(|other| other.at > start);
            for &other in &open {
                match other.fence.cmp(&event.fence) {
                    Ordering::Less => pairs.push(Overlap { old: other, new: event }),
                    Ordering::Greater => pairs.push(Overlap { old: event, new: other }),
                    Ordering::Equal => {}
                }
            }
            open.push(event);
        }
    }
    pairs
}

/// An interval of work, from `start` until the time of the event that reports it.
struct Work<'a> {
    start: u64,
    event: &'a Event,
}

/// Returns the intervals of work in `events`, sorted by start time.
fn work_by_start<'a>(events: &[&'a Event]) -> Vec<Work<'a>> {
    let mut intervals = Vec::new();
    for &event in events {
        if let What::Worked { from } = event.what {
            intervals.push(Work { start: from, event });
        }
    }
    intervals.sort_by_key(|work| work.start);
    intervals
}

/// Returns the overlaps that are violations.
///
/// An overlap is excused if the old holder's process was paused or its lease was revoked, because the holder
/// cannot stop in time in either case. Then only the fencing token protects the resource, which
/// [`super::i1_no_stale_accepted`] checks.
#[must_use]
pub fn check(history: &[Event]) -> Vec<Violation> {
    let pauses = Pauses::of(history);
    let revoked: BTreeSet<(&str, u64)> = history
        .iter()
        .filter(|event| event.what == What::Revoked)
        .map(|event| (event.lease.as_str(), event.fence))
        .collect();
    let mut violations = Vec::new();
    for Overlap { old, new } in overlaps(history) {
        let What::Worked { from } = old.what else { continue };
        let is_excused = pauses.was_paused(&old.replica, from, old.at)
            || revoked.contains(&(old.lease.as_str(), old.fence));
        if !is_excused {
            violations.push(Violation::new("overlap", "two at work at once", [old, new]));
        }
    }
    violations
}
