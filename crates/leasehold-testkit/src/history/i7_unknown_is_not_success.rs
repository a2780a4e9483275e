//! Checks invariant I7: an unknown outcome never counts as a success, and a claim that its replica does not
//! know of is not kept alive.
//!
//! A *claim* is the store's record that a replica holds a lease. If the answer to a request is lost, the
//! store may have a claim for which the replica never reported [`What::Granted`].

use super::{Event, Step, Violation, What, terms::TermId};
use std::collections::HashSet;

/// Checks that no replica works or renews under a fencing token that it never received. Also checks that the
/// store does not grant a delayed duplicate of an acquire request whose term has already ended, because no
/// replica would learn of that grant.
#[must_use]
pub fn check(history: &[Event]) -> Vec<Violation> {
    let mut granted_terms: HashSet<TermId<'_>> = HashSet::new();
    let mut violations = Vec::new();
    for event in history {
        let term = TermId::of(event);
        let problem_if_ungranted = match event.what {
            What::Granted { .. } => {
                granted_terms.insert(term);
                continue;
            }
            What::Worked { .. } | What::Wrote { .. } | What::Trusted { .. } => "work without a grant",
            What::Held { by: Step::Revival, .. } => {
                violations.push(Violation::new("I7", "an attempt that was over is granted again", [event]));
                continue;
            }
            What::Held { by: Step::Renewal, .. } => "a claim is renewed that nobody was told of",
            _ => continue,
        };
        if !granted_terms.contains(&term) {
            violations.push(Violation::new("I7", problem_if_ungranted, [event]));
        }
    }
    violations
}
