//! When leadership moves to a candidate of higher priority without a request.
//!
//! A candidate's priority decides who leads next. With a [`Preference`] it also decides who leads now: the
//! leader hands over to a candidate of higher priority, but with delays that prevent flapping. Each rule
//! needs only what one process observes, so replicas need no shared history.
//!
//! The leader learns of candidates by polling the *roster*, the store's ordered list of those that wait for
//! the lease.

use crate::{AttemptId, Candidacy, Moment, ReplicaId};
use std::{collections::HashMap, time::Duration};

/// The rules for a handoff to a candidate of higher priority. They keep leadership from flapping. Each
/// time is at most a week.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Preference {
    /// How long a candidate must have been in the roster without a break before the leader hands over to it.
    /// Default 30 s. The leader reads the roster twice in this time, but at most once a second and at least
    /// once a minute.
    pub settle: Duration,
    /// How long a leader leads before it hands over to a preferred candidate, and the delay before it retries
    /// a handoff that failed. Default 5 min. So a preferred replica that fails every minute leads for one
    /// minute in five.
    pub cool_down: Duration,
    /// How long the leader stays after a handoff that an operator requested. Default 1 h.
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
    /// Returns the interval between two reads of the roster.
    #[must_use]
    pub fn read_every(&self) -> Duration {
        (self.settle / 2).clamp(Duration::from_secs(1), Duration::from_mins(1))
    }
}

/// Decides for the leader of one term whether another candidate is preferred.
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
    /// Creates the state for a new term of a leader of this priority.
    #[must_use]
    pub fn begin(preference: Preference, priority: i32, now: Moment) -> Self {
        let not_before = now.after(preference.cool_down.min(MAX_DELAY));
        Self { preference, priority, not_before, first_seen: HashMap::new() }
    }

    /// Keeps this leader for `at_least` from now, because an operator has chosen it.
    pub fn stay(&mut self, now: Moment, at_least: Duration) {
        self.not_before = self.not_before.max(now.after(at_least.min(MAX_DELAY)));
    }

    /// Records the latest roster, and returns the first replica in it that should take over now, if any. That
    /// starts a cool-down during which no replica is returned, even if the handoff fails.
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
