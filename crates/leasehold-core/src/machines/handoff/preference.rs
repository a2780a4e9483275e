//! Automatic handoff to a candidate of higher priority.
//!
//! A candidate's priority decides who leads next. With a [`Preference`] it also decides who leads now: the
//! leader hands over to a candidate of higher priority, but with delays that prevent flapping. Each rule
//! needs only what one process observes, so replicas need no shared history.
//!
//! The leader learns of candidates by polling the *roster*, the store's ordered list of those that wait for
//! the lease.

use crate::{AttemptId, Candidacy, Moment, ReplicaId};
use std::{collections::HashMap, time::Duration};

/// The delays before a handoff to a candidate of higher priority. `cool_down` and `stay` are capped at one
/// week.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Preference {
    /// How long a candidate must have been in the roster without a break before the leader hands over to it.
    /// Default 30 s. This also sets the [polling interval](Self::read_every).
    pub settle: Duration,
    /// The minimum time that a leader keeps the lease before it hands over to a preferred candidate. This is
    /// also the delay before a failed handoff is retried. Default 5 min.
    ///
    /// For example, a preferred replica that always crashes after leading for a minute must wait at least
    /// five minutes for each further handoff.
    pub cool_down: Duration,
    /// How long automatic handoffs are suspended after an operator has moved leadership. Default 1 h.
    pub stay: Duration,
}

impl Default for Preference {
    fn default() -> Self {
        Self {
            settle: Duration::from_secs(30),
            cool_down: Duration::from_mins(5),
            stay: Duration::from_hours(1),
        }
    }
}

/// The upper bound of a cool-down and of a stay.
const MAX_DELAY: Duration = Duration::from_hours(24 * 7);

impl Preference {
    /// Returns the interval at which the leader polls the roster: half of `settle`, clamped to between one
    /// second and one minute. The default is 15 s.
    #[must_use]
    pub fn read_every(&self) -> Duration {
        (self.settle / 2).clamp(Duration::from_secs(1), Duration::from_mins(1))
    }
}

/// The state that a leader keeps during one term to decide when to hand over to a candidate of higher
/// priority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Preferring {
    preference: Preference,
    /// The leader's priority.
    priority: i32,
    /// The earliest time for a handoff: the end of the current cool-down or stay.
    not_before: Moment,
    /// The candidates in the last roster, and since when each has been there without a break.
    first_seen: HashMap<AttemptId, Moment>,
}

impl Preferring {
    /// Creates the state for a new term of a leader of this priority, and starts the first cool-down.
    #[must_use]
    pub fn begin(preference: Preference, priority: i32, now: Moment) -> Self {
        let not_before = now.after(preference.cool_down.min(MAX_DELAY));
        Self { preference, priority, not_before, first_seen: HashMap::new() }
    }

    /// Suspends automatic handoffs for `at_least` from now, capped at one week. Call this when an operator
    /// has chosen this leader. It never shortens the current cool-down or stay.
    pub fn stay(&mut self, now: Moment, at_least: Duration) {
        self.not_before = self.not_before.max(now.after(at_least.min(MAX_DELAY)));
    }

    /// Records the latest roster, and returns the first replica in it that should take over now, if any.
    ///
    /// Returning a replica starts a new cool-down. Until that ends, this method returns `None`, even if the
    /// handoff fails.
    pub fn preferred(&mut self, now: Moment, roster: &[Candidacy]) -> Option<ReplicaId> {
        let previous = std::mem::take(&mut self.first_seen);
        self.first_seen = roster
            .iter()
            .map(|candidate| (candidate.id, previous.get(&candidate.id).copied().unwrap_or(now)))
            .collect();
        if now < self.not_before {
            return None;
        }

        let is_settled =
            |id| self.first_seen.get(id).is_some_and(|since| now.since(*since) >= self.preference.settle);
        let preferred = roster
            .iter()
            .find(|candidate| candidate.priority > self.priority && is_settled(&candidate.id))?;
        self.not_before = now.after(self.preference.cool_down.min(MAX_DELAY));
        Some(preferred.replica.clone())
    }
}
