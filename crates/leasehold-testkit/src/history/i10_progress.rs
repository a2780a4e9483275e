//! Checks invariant I10: if the store works and a candidate is ready, a vacant lease gets a holder within a
//! bounded time.

use super::{
    Event, Violation, What,
    terms::{by_lease, claims},
};
use std::{collections::BTreeSet, ops::Range, time::Duration};

/// Returns a violation for each time that a lease stayed vacant for longer than `bound`.
///
/// A vacancy counts only after all faults have ended ([`What::Healed`]), and only while at least one replica
/// wants the lease and can request it. A history without a `Healed` event fails the check.
///
/// `until` is the time at which observation ended, on the clock of [`Event::at`].
#[must_use]
pub fn check(history: &[Event], bound: Duration, until: u64) -> Vec<Violation> {
    let Some(healed) = history.iter().find(|event| event.what == What::Healed) else {
        return vec![Violation::new(
            "I10",
            "cannot check progress: the history has no Healed event",
            [] as [&Event; 0],
        )];
    };
    let mut violations = Vec::new();
    for events in by_lease(history).into_values() {
        let demand = demand_intervals(&events, until);
        for vacancy in vacancies(&events, until) {
            for interval in &demand {
                let from = vacancy.span.start.max(healed.at).max(interval.start);
                let to = vacancy.span.end.min(interval.end);
                if to.saturating_sub(from) > bound.as_nanos() as u64 {
                    let duration = Duration::from_nanos(to - from);
                    let problem = format!("wanted and vacant for {duration:?}, longer than {bound:?}");
                    let evidence = [vacancy.preceded_by, vacancy.ended_by].into_iter().flatten();
                    violations.push(Violation::new("I10", problem, evidence));
                }
            }
        }
    }
    violations
}

/// An interval during which the store recorded no holder for a lease.
struct Vacancy<'a> {
    span: Range<u64>,
    /// The last event of the previous claim, if there was one.
    preceded_by: Option<&'a Event>,
    /// The grant of the next claim, if there was one.
    ended_by: Option<&'a Event>,
}

/// Returns the gaps before, between and after the claims of one lease.
fn vacancies<'a>(events: &[&'a Event], until: u64) -> Vec<Vacancy<'a>> {
    let mut gaps = Vec::new();
    let mut start = 0;
    let mut preceded_by = None;
    for claim in claims(events) {
        gaps.push(Vacancy { span: start..claim.grant.at, preceded_by, ended_by: Some(claim.grant) });
        start = claim.end;
        preceded_by = Some(claim.last);
    }
    gaps.push(Vacancy { span: start..until, preceded_by, ended_by: None });
    gaps
}

/// Returns the intervals in which at least one replica wanted the lease.
fn demand_intervals(events: &[&Event], until: u64) -> Vec<Range<u64>> {
    let mut candidates = BTreeSet::new();
    let mut intervals: Vec<Range<u64>> = Vec::new();
    for event in events {
        match event.what {
            What::Wanted => {
                if candidates.is_empty() {
                    intervals.push(event.at..until);
                }
                candidates.insert(event.replica.as_str());
            }
            What::Unwanted => {
                let was_candidate = candidates.remove(event.replica.as_str());
                if was_candidate && candidates.is_empty() {
                    intervals.last_mut().expect("demand began before").end = event.at;
                }
            }
            _ => {}
        }
    }
    intervals
}
