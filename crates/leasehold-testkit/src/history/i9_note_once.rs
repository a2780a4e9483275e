//! Checks invariant I9: a note is given only to the very next term, and never to two terms.
//!
//! A *term* is the time for which one replica holds a lease, and is identified by its fencing token. A *note*
//! is the bytes that it leaves for its successor when it releases the lease.

use super::{Event, Step, Violation, What, terms::by_lease};
use std::collections::HashMap;

/// Checks that each inherited note was left by the immediately preceding term, and is inherited only once.
#[must_use]
pub fn check(history: &[Event]) -> Vec<Violation> {
    by_lease(history).values().flat_map(|events| check_lease(events)).collect()
}

fn check_lease(events: &[&Event]) -> Vec<Violation> {
    let mut violations = Vec::new();
    // The predecessor of each term, according to the store.
    let mut predecessors: HashMap<u64, u64> = HashMap::new();
    let mut latest_term = None;
    // Both maps are keyed by the term that wrote the note.
    let mut notes_left: HashMap<u64, &Event> = HashMap::new();
    let mut notes_inherited: HashMap<u64, &Event> = HashMap::new();
    for &event in events {
        match event.what {
            What::Held { by: Step::Grant, .. } => {
                if let Some(previous) = latest_term.replace(event.fence) {
                    predecessors.insert(event.fence, previous);
                }
            }
            What::Releasing { note: true } => {
                notes_left.insert(event.fence, event);
            }
            What::Granted { inherited: Some(author), .. } => {
                if !notes_left.contains_key(&author) {
                    violations.push(Violation::new("I9", "a note that nobody left", [event]));
                } else if predecessors.get(&event.fence) != Some(&author) {
                    violations.push(Violation::new(
                        "I9",
                        "a note passed over a term",
                        [notes_left[&author], event],
                    ));
                }
                if let Some(first) = notes_inherited.insert(author, event) {
                    violations.push(Violation::new("I9", "a note given twice", [first, event]));
                }
            }
            _ => {}
        }
    }
    violations
}
