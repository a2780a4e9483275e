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
    /// Whether the copy takes one of the slots for extra copies.
    has_slot: bool,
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
    /// Whether the shard is about to need its copy.
    pub(super) is_holder_leaving: bool,
}

impl CopyState {
    pub(super) const NEW: Self =
        Self { mode: StandbyMode::Off, is_admitted: false, has_slot: false, unused_since: None };

    /// Returns whether the election may keep running to preserve its copy, even if this replica is meant
    /// neither to lead the shard nor to stand by for it.
    pub(super) const fn may_stay(&self) -> bool {
        self.is_admitted
    }
}

/// Divides `limit` slots for extra copies among the elections, and sets the mode of each.
///
/// Existing copies of the shards whose holders are leaving come first. Standbys come next, and among them those
/// that are admitted already. The rest goes to copies that became unused less than `grace` ago, because the new
/// standbys have not warmed up yet, and the change may be undone. Of those, the one that has been unused for
/// longest is the first to go.
///
/// A lower limit takes no slot away that is in use. The limit falls when a member joins, as in each step of a deploy,
/// and the copies that the newcomer replaces are then still the only ones.
pub(super) fn allot(mut demands: Vec<Demand<'_>>, limit: usize, grace: Duration, now: Instant) {
    let mut free_slots = limit.max(demands.iter().filter(|demand| demand.copy.has_slot).count());
    for Demand { copy, is_used, .. } in &mut demands {
        copy.unused_since = if *is_used { None } else { copy.unused_since.or(Some(now)) };
    }
    demands.sort_by_key(|Demand { copy, mode, is_holder_leaving, .. }| {
        let is_needed_soon = copy.is_admitted && *is_holder_leaving;
        (!is_needed_soon, *mode == StandbyMode::Off, !copy.is_admitted, copy.unused_since.map(Reverse))
    });
    for Demand { copy, mode, is_extra, .. } in demands {
        let is_recently_used = copy.unused_since.is_none_or(|since| now - since < grace);
        copy.is_admitted = is_recently_used && (!is_extra || free_slots > 0);
        copy.has_slot = copy.is_admitted && is_extra;
        if copy.has_slot {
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
            .map(|unused_since| CopyState { is_admitted: true, unused_since, ..CopyState::NEW });
        let demand = |copy| Demand {
            copy,
            mode: StandbyMode::Off,
            is_used: false,
            is_extra: true,
            is_holder_leaving: false,
        };
        allot(copies.iter_mut().map(demand).collect(), 2, Duration::from_mins(10), now);
        assert_eq!(copies.map(|copy| copy.may_stay()), [false, true, true]);
    }
}
