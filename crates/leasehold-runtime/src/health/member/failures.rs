//! Distinguishes a replica on which workers fail from a shard whose workers fail everywhere.
//!
//! A failure counts against this replica only once the same shard has worked on another member.

use super::evidence::{Change, WORKS_AFTER};
use leasehold_core::{LeaseName, ReplicaId};
use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};
use tokio::time::Instant;

/// The recent failures of workers in the group.
#[derive(Default)]
pub(super) struct Failures {
    /// When each member last had a failure of a shard that had not failed elsewhere.
    last_failure_at: HashMap<ReplicaId, Instant>,
    /// The shards that last failed on this replica alone.
    comparisons: BTreeMap<LeaseName, Comparison>,
}

/// Tracks whether a shard that failed on this replica also fails on its next holder.
struct Comparison {
    /// How long the shard must run elsewhere to show that this replica is the cause.
    required_run_time: Duration,
    /// The other member that now holds the shard.
    holder: Option<ReplicaId>,
    /// When the lease last changed, which restarts the comparison.
    held_since: Instant,
}

impl Failures {
    /// Starts a comparison if the shard has failed early on this replica alone, and tracks who holds it next.
    pub(super) fn on_change(&mut self, change: &Change, me: &ReplicaId, now: Instant) {
        if let Some(end) = &change.end {
            self.forget(&change.shard);
            // A shard that fails on several replicas says nothing about any of them.
            if end.has_failed_alone {
                self.last_failure_at.insert(end.replica.clone(), now);
                if end.has_failed_early && end.replica == *me && change.is_current {
                    let comparison = Comparison {
                        required_run_time: end.comparison_time(),
                        holder: None,
                        held_since: now,
                    };
                    self.comparisons.insert(change.shard.clone(), comparison);
                }
            }
        }
        if let Some(comparison) = self.comparisons.get_mut(&change.shard) {
            comparison.holder = change.holder.clone().filter(|holder| holder != me);
            comparison.held_since = now;
        }
    }

    pub(super) fn forget(&mut self, shard: &LeaseName) {
        self.comparisons.remove(shard);
    }

    /// Returns whether a comparison for this shard is under way.
    pub(super) fn follows(&self, shard: &LeaseName) -> bool {
        self.comparisons.contains_key(shard)
    }

    /// Ends the comparisons whose shards have run for long enough elsewhere, and returns how many of them
    /// count against this replica. A comparison is discarded if the new holder has had a recent failure
    /// itself.
    pub(super) fn take_proven(&mut self, now: Instant) -> usize {
        self.last_failure_at.retain(|_, at| now < *at + WORKS_AFTER);
        let mut proven_failures = 0;
        self.comparisons.retain(|_, comparison| {
            let Some(holder) = &comparison.holder else { return true };
            let has_worked = now >= comparison.held_since + comparison.required_run_time;
            if has_worked && !self.last_failure_at.contains_key(holder) {
                proven_failures += 1;
            }
            !has_worked
        });
        proven_failures
    }
}
