//! Checks invariant I2: each term of a lease has a higher fencing token than the term before it.

use super::{Event, Step, Violation, What, terms::by_lease};
use leasehold_core::ReplicaId;

/// Returns a violation for each grant whose fencing token did not increase.
///
/// Grants that the store recorded are compared in the order it issued them. Two grants that replicas reported
/// are compared only if one was requested after the other was answered, since their order is otherwise
/// unknown.
///
/// Sharers, the joint holders of a shared term, report their grants as the replica `(shared)`, which is the
/// holder that the store shows. Only their grants may repeat a token.
#[must_use]
pub fn check(history: &[Event]) -> Vec<Violation> {
    let mut violations = Vec::new();
    for events in by_lease(history).into_values() {
        violations.extend(check_store_grants(&events));
        violations.extend(check_replica_grants(&events));
    }
    violations
}

/// Checks that the tokens of one lease increase in the order in which the store issued them.
fn check_store_grants(events: &[&Event]) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut previous: Option<&Event> = None;
    for &event in events {
        if !matches!(event.what, What::Held { by: Step::Grant, .. }) {
            continue;
        }
        if let Some(previous) = previous
            && event.fence <= previous.fence
        {
            let problem = format!("the store issued {} after {}", event.fence, previous.fence);
            violations.push(Violation::new("I2", problem, [previous, event]));
        }
        previous = Some(event);
    }
    violations
}

/// Checks each grant that a replica reported against the highest one answered before it was requested.
fn check_replica_grants(events: &[&Event]) -> Vec<Violation> {
    // `events` is ordered by time, so only the second list needs sorting.
    let mut by_answer_time = Vec::new();
    let mut by_request_time = Vec::new();
    for &event in events {
        if let What::Granted { sent, .. } = event.what {
            by_answer_time.push(event);
            by_request_time.push((sent, event));
        }
    }
    by_request_time.sort_by_key(|(sent, _)| *sent);

    let mut answers = by_answer_time.into_iter().peekable();
    let mut highest: Option<&Event> = None;
    let mut violations = Vec::new();
    for (sent, grant) in by_request_time {
        while let Some(answer) = answers.next_if(|answer| answer.at < sent) {
            if highest.is_none_or(|earlier| earlier.fence < answer.fence) {
                highest = Some(answer);
            }
        }
        if let Some(earlier) = highest
            && grant.fence <= earlier.fence
            && !are_sharers_of_one_term(earlier, grant)
        {
            let problem = format!("{} was granted after {}", grant.fence, earlier.fence);
            violations.push(Violation::new("I2", problem, [earlier, grant]));
        }
    }
    violations
}

fn are_sharers_of_one_term(one: &Event, other: &Event) -> bool {
    one.fence == other.fence && one.replica == other.replica && one.replica == ReplicaId::shared().as_str()
}
