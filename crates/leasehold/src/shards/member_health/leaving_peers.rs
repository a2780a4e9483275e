//! Tells whether another member is leaving, or has just left. It does no I/O.
//!
//! A quarantine for warm-ups is suspended meanwhile. It serves moves for balance, which have one destination. A leaver passes over a
//! failing member by itself, may have time for a slow one, and must spread its shards even if all fail.

use crate::presence::Share;
use leasehold_core::{AttemptId, Candidacy};
use std::time::Duration;
use tokio::time::Instant;

const SHORTEST: Duration = Duration::from_secs(30);
/// A member with the weight 0 looks like a leaver, but stays, and asks only the destination of the plan.
const LONGEST: Duration = Duration::from_mins(5);

#[derive(Default)]
pub(super) struct LeavingPeers {
    draining: Vec<AttemptId>,
    /// When the last one began, until it is over.
    begun_at: Option<Instant>,
}

impl LeavingPeers {
    pub(super) fn on_roster(&mut self, roster: &[Candidacy], me: AttemptId, now: Instant) {
        let draining =
            roster.iter().filter(|entry| entry.id != me && Share::of(entry) == Some(Share::Draining));
        let draining: Vec<_> = draining.map(|entry| entry.id).collect();
        if draining.iter().any(|member| !self.draining.contains(member)) {
            self.begun_at = Some(now);
        }
        self.draining = draining;
    }

    /// A departure lasts longer while the leaver may be waiting for a warm-up of this replica.
    pub(super) fn update(&mut self, is_warming_up: bool, now: Instant) {
        let length = if is_warming_up && !self.draining.is_empty() { LONGEST } else { SHORTEST };
        self.begun_at.take_if(|at| now >= *at + length);
    }

    pub(super) const fn is_under_way(&self) -> bool {
        self.begun_at.is_some()
    }
}
