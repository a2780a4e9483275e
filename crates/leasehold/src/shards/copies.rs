//! Limits how many *copies*, the results of standby warm-ups, a member keeps in memory.
//!
//! In a group with `keep_warm`, the *standby* of a shard loads its state in advance, so that it can take over
//! at once. Only *extra* copies are limited: those of shards that the member is not meant to lead. The module
//! does no I/O.

use crate::election::StandbyMode;
use std::{cmp::Reverse, time::Duration};
use tokio::time::Instant;

/// The group's record of the copy that one election may have.
pub(super) struct CopyState {
    pub(super) mode: StandbyMode,
    /// Whether the election may keep a copy.
    is_admitted: bool,
    /// When this replica stopped having a reason to campaign for the shard; `None` while it has one.
    unused_since: Option<Instant>,
}

/// One election's request to keep a copy, as input to [`allot`].
pub(super) struct Demand<'a> {
    pub(super) copy: &'a mut CopyState,
    /// The mode that the election gets if the limit allows it.
    pub(super) mode: StandbyMode,
    /// Whether this replica still has a reason to campaign for the shard.
    pub(super) is_used: bool,
    /// Whether the copy counts towards the limit.
    pub(super) is_extra: bool,
}

impl CopyState {
    pub(super) const NEW: Self = Self { mode: StandbyMode::Off, is_admitted: false, unused_since: None };

    /// Returns whether the election may keep running to preserve its copy, even if this replica is meant
    /// neither to lead the shard nor to stand by for it.
    pub(super) const fn may_stay(&self) -> bool {
        self.is_admitted
    }
}

/// Divides the `free_slots` for extra copies among the elections, and sets the mode of each.
///
/// Standbys come first, and among them those that are admitted already. The rest goes to copies that became
/// unused less than `grace` ago, because the new standbys have not warmed up yet, and the change may be
/// undone. Of those, the one that has been unused for longest is the first to go.
pub(super) fn allot(mut demands: Vec<Demand<'_>>, mut free_slots: usize, grace: Duration, now: Instant) {
    for Demand { copy, is_used, .. } in &mut demands {
        copy.unused_since = if *is_used { None } else { copy.unused_since.or(Some(now)) };
    }
    demands.sort_by_key(|Demand { copy, mode, .. }| {
        (*mode == StandbyMode::Off, !copy.is_admitted, copy.unused_since.map(Reverse))
    });
    for Demand { copy, mode, is_extra, .. } in demands {
        let is_recently_used = copy.unused_since.is_none_or(|since| now - since < grace);
        copy.is_admitted = is_recently_used && (!is_extra || free_slots > 0);
        if copy.is_admitted && is_extra {
            free_slots -= 1;
        }
        copy.mode = if copy.is_admitted || mode == StandbyMode::Off { mode } else { StandbyMode::Cold };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_that_has_been_unused_for_longest_goes_first() {
        let start = Instant::now();
        let now = start + Duration::from_secs(60);
        let mut copies = [Some(start), None, Some(start + Duration::from_secs(30))]
            .map(|unused_since| CopyState { mode: StandbyMode::Off, is_admitted: true, unused_since });
        let demand = |copy| Demand { copy, mode: StandbyMode::Off, is_used: false, is_extra: true };
        allot(copies.iter_mut().map(demand).collect(), 2, Duration::from_mins(10), now);
        assert_eq!(copies.map(|copy| copy.may_stay()), [false, true, true]);
    }
}
