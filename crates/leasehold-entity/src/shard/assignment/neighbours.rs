//! Warns of a kind that may have been renamed together with its group.
//!
//! Such a kind looks like a new one. The only sign is that another kind loses its last replica at about the same time.

use crate::{TARGET, database::waits, shard::Kind};
use leasehold::shards::Layout;
use leasehold_service::extension::successor;
use std::time::Duration;
use tokio::time::Instant;

/// The pause before each look. A program has started all its kinds by then.
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// So many looks cover ten minutes, in which a rolling deploy stops the replicas of the former program.
const LOOKS: u32 = 20;

/// The other kinds of the database, as a new one sees them.
pub(super) struct Neighbours {
    looked_at: Instant,
    looks_left: u32,
}

impl Neighbours {
    pub(super) fn of(kind: &Kind) -> Self {
        Self { looked_at: Instant::now(), looks_left: if kind.is_new { LOOKS } else { 0 } }
    }

    pub(super) async fn look_if_due(&mut self, kind: &Kind) {
        if self.looks_left == 0 || self.looked_at.elapsed() < LOOK_EVERY {
            return;
        }
        self.looked_at = Instant::now();
        self.looks_left -= 1;
        let Ok(mut others) = waits::of_all_kinds(&*kind.backend.database).await else { return };
        others.retain(|other| other.kind != *kind.name);
        if others.is_empty() {
            self.looks_left = 0;
        }
        let mut unserved = Vec::new();
        for other in others {
            if let Ok(group) = Layout::new(other.group, 1)
                && successor::has_members(kind.node.store_handle(), &group).await.is_ok_and(|has| !has)
            {
                unserved.push(other.kind);
            }
        }
        if !unserved.is_empty() {
            self.looks_left = 0;
            tracing::warn!(
                target: TARGET, kind = &*kind.name, unserved = unserved.join(", "),
                "this kind is new, and no replica serves these others; if you have changed `KIND`, its entities have started empty, \
                 and you need `leasehold entity rename`"
            );
        }
    }
}
