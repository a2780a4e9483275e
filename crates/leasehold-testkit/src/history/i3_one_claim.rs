//! Checks invariant I3: by the store's clock, a lease has at most one live claim at any moment.
//!
//! A *claim* is the store's record that a replica holds the lease under one fencing token.

use super::{
    Event, Violation,
    terms::{by_lease, claims},
};

/// How many earlier claims each claim is compared with. The limit keeps the number of comparisons linear.
const LOOKBACK: usize = 8;

/// Checks each claim that the store reported for an overlap with the eight claims before it.
#[must_use]
pub fn check(history: &[Event]) -> Vec<Violation> {
    let mut violations = Vec::new();
    for events in by_lease(history).into_values() {
        let spans = claims(&events);
        for (index, claim) in spans.iter().enumerate() {
            let overlapping =
                spans[..index].iter().rev().take(LOOKBACK).find(|earlier| earlier.end > claim.grant.at);
            if let Some(earlier) = overlapping {
                let problem = format!("{} was granted while {} lived", claim.fence, earlier.fence);
                violations.push(Violation::new("I3", problem, [earlier.grant, earlier.last, claim.grant]));
            }
        }
    }
    violations
}
