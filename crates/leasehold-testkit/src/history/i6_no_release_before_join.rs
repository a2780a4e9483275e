//! Checks invariant I6: a lease is released only after its worker has ended.

use super::{Event, Violation, What, terms::TermId};
use std::collections::HashMap;

/// Checks that no lease is released while its worker is running, and that no work follows the release.
#[must_use]
pub fn check(history: &[Event]) -> Vec<Violation> {
    // Both maps keep the event, to cite it as evidence in a violation.
    let mut running_workers: HashMap<TermId<'_>, &Event> = HashMap::new();
    let mut releases: HashMap<TermId<'_>, &Event> = HashMap::new();
    let mut violations = Vec::new();
    for event in history {
        let term = TermId::of(event);
        match event.what {
            What::WorkerBegan => {
                running_workers.insert(term, event);
            }
            What::WorkerEnded => {
                running_workers.remove(&term);
            }
            What::Releasing { .. } => {
                releases.insert(term, event);
                if let Some(worker) = running_workers.get(&term) {
                    violations.push(Violation::new("I6", "released over a running worker", [*worker, event]));
                }
            }
            What::Worked { .. } => {
                if let Some(release) = releases.get(&term) {
                    violations.push(Violation::new("I6", "work after the release", [*release, event]));
                }
            }
            _ => {}
        }
    }
    violations
}
