//! Tracks whether another member is leaving the group, or has just left it.
//!
//! A replica whose warm-ups keep failing is in *quarantine*, and is offered no shards. That keeps it from
//! blocking moves for balance, which have only one destination. The quarantine is suspended during a
//! departure, because a leaving member tries other successors by itself, may have time for a slow warm-up,
//! and must hand its shards over even if all warm-ups fail.

use crate::health::fitness::times::{MAX_SUSPENSION, MIN_SUSPENSION};
use leasehold_core::AttemptId;
use tokio::time::Instant;

/// The departures of other members.
#[derive(Default)]
pub(super) struct LeavingPeers {
    /// The roster entries of the other members that are draining.
    draining: Vec<AttemptId>,
    /// When the latest departure began; `None` once it is over.
    begun_at: Option<Instant>,
}

impl LeavingPeers {
    /// A departure begins when another member starts to drain.
    pub(super) fn on_draining(&mut self, draining: Vec<AttemptId>, now: Instant) {
        if draining.iter().any(|member| !self.draining.contains(member)) {
            self.begun_at = Some(now);
        }
        self.draining = draining;
    }

    /// Ends the departure when its time is over. It lasts longer while the leaving member may be waiting for
    /// a warm-up on this replica.
    pub(super) fn update(&mut self, is_warming_up: bool, now: Instant) {
        let length = if is_warming_up && !self.draining.is_empty() { MAX_SUSPENSION } else { MIN_SUSPENSION };
        if self.begun_at.is_some_and(|at| now >= at + length) {
            self.begun_at = None;
        }
    }

    /// Returns whether a departure is under way.
    pub(super) const fn is_under_way(&self) -> bool {
        self.begun_at.is_some()
    }
}
