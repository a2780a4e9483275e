//! Counts the events of a history, so that a test cannot pass only because too little happened.
//!
//! A *term* is the time for which one replica holds a lease under one fencing token.

use super::{
    Event, What,
    terms::{ClaimSpan, by_lease, claims},
};
use std::collections::BTreeSet;

/// Event counts, either observed in a history or required by a test as a minimum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Traffic {
    /// Terms that began.
    pub grants: usize,
    /// Terms whose holder differs from that of the previous term.
    pub takeovers: usize,
    /// Terms whose predecessor was not released. Always 0 for a history without the store's events.
    pub expiries: usize,
    /// [`What::HandedOver`] events: a former leader learned that its successor leads.
    pub handovers: usize,
    /// Writes that a resource accepted.
    pub accepted: usize,
    /// Writes that a resource refused.
    pub refused: usize,
}

/// The error returned when a history has fewer events of some kind than the test requires.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("too little happened to prove anything: {what} were {found}, at least {needed} are needed")]
pub struct Vacuous {
    /// The kind of event that was too rare.
    pub what: &'static str,
    /// The number of such events in the history.
    pub found: usize,
    /// The required number.
    pub needed: usize,
}

impl Traffic {
    /// Counts the events of a history.
    #[must_use]
    pub fn of(history: &[Event]) -> Self {
        let mut traffic = Self::default();
        for events in by_lease(history).into_values() {
            let spans = claims(&events);
            if spans.is_empty() {
                traffic.count_replica_terms(&events);
            } else {
                traffic.count_store_terms(&spans, &events);
            }

            for event in events {
                match event.what {
                    What::HandedOver => traffic.handovers += 1,
                    What::Wrote { accepted: true, .. } => traffic.accepted += 1,
                    What::Wrote { accepted: false, .. } => traffic.refused += 1,
                    _ => {}
                }
            }
        }
        traffic
    }

    /// Counts the terms of one lease as the store recorded them.
    fn count_store_terms(&mut self, spans: &[ClaimSpan<'_>], events: &[&Event]) {
        self.grants += spans.len();
        let released: BTreeSet<u64> = events
            .iter()
            .filter(|event| matches!(event.what, What::Releasing { .. }))
            .map(|event| event.fence)
            .collect();
        for pair in spans.windows(2) {
            let previous = &pair[0];
            let next = &pair[1];
            if previous.grant.replica != next.grant.replica {
                self.takeovers += 1;
            }
            if !released.contains(&previous.fence) {
                self.expiries += 1;
            }
        }
    }

    /// Counts the terms of one lease as the replicas reported them, for a history without the store's events.
    fn count_replica_terms(&mut self, events: &[&Event]) {
        let grants: Vec<_> =
            events.iter().filter(|event| matches!(event.what, What::Granted { .. })).collect();
        self.grants += grants.len();
        self.takeovers += grants.windows(2).filter(|pair| pair[0].replica != pair[1].replica).count();
    }

    /// Checks that `history` reaches the minimum counts in `self`, and returns its actual counts.
    ///
    /// # Errors
    /// [`Vacuous`] names the first count that is too low.
    pub fn check(self, history: &[Event]) -> Result<Self, Vacuous> {
        let counts = Self::of(history);
        self.reached_by(counts)?;
        Ok(counts)
    }

    /// Checks that `found` reaches the minimum counts in `self`.
    ///
    /// # Errors
    /// [`Vacuous`] names the first count that is too low.
    pub fn reached_by(self, found: Self) -> Result<(), Vacuous> {
        require_at_least("grants", found.grants, self.grants)?;
        require_at_least("takeovers", found.takeovers, self.takeovers)?;
        require_at_least("expiries", found.expiries, self.expiries)?;
        require_at_least("handovers", found.handovers, self.handovers)?;
        require_at_least("accepted writes", found.accepted, self.accepted)?;
        require_at_least("refused writes", found.refused, self.refused)
    }
}

fn require_at_least(what: &'static str, found: usize, needed: usize) -> Result<(), Vacuous> {
    if found < needed { Err(Vacuous { what, found, needed }) } else { Ok(()) }
}

impl std::ops::AddAssign for Traffic {
    fn add_assign(&mut self, other: Self) {
        self.grants += other.grants;
        self.takeovers += other.takeovers;
        self.expiries += other.expiries;
        self.handovers += other.handovers;
        self.accepted += other.accepted;
        self.refused += other.refused;
    }
}
