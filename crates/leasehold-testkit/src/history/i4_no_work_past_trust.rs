//! Checks invariant I4: a worker ends when its lease can no longer be trusted, unless its process is paused.
//!
//! *Trust* is the time for which a holder relies on its *claim*, the store's record of its lease. Each
//! renewal extends both, so events are compared with the most recently reported deadlines.

use super::{
    Event, Violation, What,
    terms::{Pauses, TermId},
};
use std::collections::HashMap;

/// Checks that each interval of work ends while its term is trusted, and that this trust ends no later than
/// the claim in the store. An interval that overlaps a pause of its process may end late.
#[must_use]
pub fn check(history: &[Event]) -> Vec<Violation> {
    let pauses = Pauses::of(history);
    let mut latest_trust: HashMap<TermId<'_>, &Event> = HashMap::new();
    // Keyed by lease and fencing token.
    let mut latest_claim: HashMap<(&str, u64), &Event> = HashMap::new();
    let mut violations = Vec::new();
    for event in history {
        let term = TermId::of(event);
        match event.what {
            What::Held { .. } => {
                latest_claim.insert((&event.lease, event.fence), event);
            }
            What::Trusted { until } => {
                latest_trust.insert(term, event);
                if let Some(claim) = latest_claim.get(&(&*event.lease, event.fence))
                    && let What::Held { until: expiry, .. } = claim.what
                    && until > expiry
                {
                    violations.push(Violation::new("I4", "trust outlives the claim", [*claim, event]));
                }
            }
            What::Worked { from } => match latest_trust.get(&term) {
                None => violations.push(Violation::new("I4", "work without trust", [event])),
                Some(trust) => {
                    let What::Trusted { until } = trust.what else { continue };
                    if event.at > until && !pauses.was_paused(&event.replica, from, event.at) {
                        violations.push(Violation::new("I4", "work past the end of trust", [*trust, event]));
                    }
                }
            },
            _ => {}
        }
    }
    violations
}
