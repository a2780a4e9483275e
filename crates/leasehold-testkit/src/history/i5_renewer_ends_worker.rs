//! Checks invariant I5: if the actor that renews a lease ends, for any reason, the worker ends too.

use super::{
    Event, Violation, What,
    terms::{Pauses, TermId},
};
use std::{collections::HashMap, time::Duration};

/// How long a worker may still run after its renewer has ended. The operating system needs this time to
/// schedule the thread that ends it.
pub const SLACK: Duration = Duration::from_millis(50);

/// Checks that no work of a term ends more than [`SLACK`] after its renewer ended, unless the process was
/// paused in between.
#[must_use]
pub fn check(history: &[Event]) -> Vec<Violation> {
    let pauses = Pauses::of(history);
    let slack_nanos = SLACK.as_nanos() as u64;
    let mut ended_renewers: HashMap<TermId<'_>, &Event> = HashMap::new();
    let mut violations = Vec::new();
    for event in history {
        let term = TermId::of(event);
        match event.what {
            What::RenewerEnded => {
                ended_renewers.entry(term).or_insert(event);
            }
            What::Worked { .. } => {
                if let Some(renewer) = ended_renewers.get(&term)
                    && event.at > renewer.at.saturating_add(slack_nanos)
                    && !pauses.was_paused(&event.replica, renewer.at, event.at)
                {
                    violations.push(Violation::new("I5", "work without a renewer", [*renewer, event]));
                }
            }
            _ => {}
        }
    }
    violations
}
