//! Checks invariant I1: a fenced resource never accepts a lower fencing token than it has accepted before.

use super::{Event, Violation, What};
use std::collections::BTreeMap;

/// Checks the accepted writes of each resource, in the order in which that resource decided them.
#[must_use]
pub fn check(history: &[Event]) -> Vec<Violation> {
    // Tokens of different leases are not comparable, so the key is the lease and the resource. Each write is
    // paired with its sequence number.
    let mut accepted_writes: BTreeMap<(&str, &str), Vec<(u64, &Event)>> = BTreeMap::new();
    for event in history {
        if let What::Wrote { resource, seq, accepted: true } = &event.what {
            accepted_writes.entry((&event.lease, resource)).or_default().push((*seq, event));
        }
    }

    let mut violations = Vec::new();
    for ((_, resource), mut writes) in accepted_writes {
        writes.sort_by_key(|(seq, _)| *seq);
        let mut highest_write: Option<&Event> = None;
        for (_, write) in writes {
            match highest_write {
                Some(earlier) if write.fence < earlier.fence => {
                    let problem = format!("{resource} accepted {} after {}", write.fence, earlier.fence);
                    violations.push(Violation::new("I1", problem, [earlier, write]));
                }
                _ => highest_write = Some(write),
            }
        }
    }
    violations
}
