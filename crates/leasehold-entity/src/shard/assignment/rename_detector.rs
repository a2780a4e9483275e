//! Warns if a *kind* (the stored name of an entity type) may have been changed in the code, together with the
//! name of its group of shards, but not in the database.
//!
//! Such a kind looks like a new one, and its entities start empty. The only sign is that another kind loses
//! its last replica at about the same time.

use crate::{
    TARGET,
    database::waits,
    shard::{Kind, UNKNOWN_SHARD_COUNT},
};
use leasehold_runtime::shards::Layout;
use leasehold_service::extension::successor;
use std::time::Duration;
use tokio::time::Instant;

/// The pause before each check. It gives the program time to start its other kinds, which would otherwise
/// look abandoned.
const CHECK_EVERY: Duration = Duration::from_secs(30);
/// Ten minutes of checks, which gives a rolling deploy time to stop the old replicas.
const MAX_CHECKS: u32 = 20;

/// Looks for kinds without replicas during the first minutes of a new kind.
pub(super) struct RenameDetector {
    checked_at: Instant,
    checks_left: u32,
}

impl RenameDetector {
    pub(super) fn of(kind: &Kind) -> Self {
        Self { checked_at: Instant::now(), checks_left: if kind.is_new { MAX_CHECKS } else { 0 } }
    }

    /// Looks for kinds without replicas, at most once per [`CHECK_EVERY`]. Stops for good after the first
    /// warning.
    pub(super) async fn check_if_due(&mut self, kind: &Kind) {
        if self.checks_left == 0 || self.checked_at.elapsed() < CHECK_EVERY {
            return;
        }
        self.checked_at = Instant::now();
        self.checks_left -= 1;
        let Ok(mut other_kinds) = waits::of_all_kinds(&*kind.backend.database).await else { return };
        other_kinds.retain(|other| other.kind != *kind.name);
        if other_kinds.is_empty() {
            // There is no kind that this one could have been renamed from.
            self.checks_left = 0;
        }
        let mut unserved = Vec::new();
        for other in other_kinds {
            let Ok(group) = Layout::new(other.group, UNKNOWN_SHARD_COUNT) else { continue };
            let has_no_replicas =
                matches!(successor::has_members(kind.node.store_handle(), &group).await, Ok(false));
            if has_no_replicas {
                unserved.push(other.kind);
            }
        }
        if !unserved.is_empty() {
            self.checks_left = 0;
            tracing::warn!(
                target: TARGET, kind = &*kind.name, unserved = unserved.join(", "),
                "this kind is new, and no replica serves these others; if you have changed `KIND`, its entities have started empty, \
                 and you need `leasehold entity rename`"
            );
        }
    }
}
