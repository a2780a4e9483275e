//! Limits how many *copies*, the results of standby warm-ups, a member keeps in memory.
//!
//! In a group with `keep_warm`, the *standby* of a shard loads its state in advance, so that it can take over
//! at once. Only *extra* copies are limited: those of shards that the member is not meant to lead. The module
//! does no I/O.

use crate::leaders::election::StandbyMode;
use std::{cmp::Reverse, time::Duration};
use tokio::time::Instant;

/// The group's record of the copy that one election may have.
pub(super) struct CopyState {
    pub(super) mode: StandbyMode,
    /// Whether the election may keep a copy.
    is_admitted: bool,
    /// Whether the copy takes one of the slots for extra copies.
    has_slot: bool,
    /// Whether the election has been a warm standby since it was admitted. Most others have nothing to keep.
    has_stood_by: bool,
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
    pub(super) const NEW: Self = Self {
        mode: StandbyMode::Off,
        is_admitted: false,
        has_slot: false,
        has_stood_by: false,
        unused_since: None,
    };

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
/// If the limit falls, the copies of replaced standbys keep their slots. It falls when a member joins, as in each
/// step of a deploy, and the copies that the newcomer replaces are then still the only ones.
pub(super) fn allot(mut demands: Vec<Demand<'_>>, limit: usize, grace: Duration, now: Instant) {
    let mut free_slots = limit.max(demands.iter().filter(|demand| demand.copy.has_slot).count());
    let mut standbys = 0;
    for Demand { copy, is_used, .. } in &mut demands {
        copy.unused_since = if *is_used { None } else { copy.unused_since.or(Some(now)) };
    }
    demands.sort_by_key(|Demand { copy, mode, is_holder_leaving, .. }| {
        let is_needed_soon = copy.has_stood_by && *is_holder_leaving;
        (!is_needed_soon, *mode == StandbyMode::Off, !copy.is_admitted, copy.unused_since.map(Reverse))
    });
    for Demand { copy, mode, is_extra, .. } in demands {
        let is_standby = mode != StandbyMode::Off;
        let is_recently_used = copy.unused_since.is_none_or(|since| now - since < grace);
        let has_room = free_slots > 0 && (!is_standby || standbys < limit);
        copy.is_admitted = is_recently_used && (!is_extra || has_room);
        copy.has_slot = copy.is_admitted && is_extra;
        if copy.has_slot {
            free_slots -= 1;
            standbys += usize::from(is_standby);
        }
        copy.has_stood_by = copy.is_admitted && (copy.has_stood_by || mode == StandbyMode::Warm);
        copy.mode = if copy.is_admitted || !is_standby { mode } else { StandbyMode::Cold };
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

    #[test]
    fn a_lower_limit_spares_only_the_copies_of_replaced_standbys() {
        for (mode, kept) in [(StandbyMode::Off, 4), (StandbyMode::Warm, 2)] {
            let mut copies = [CopyState::NEW; 4];
            for (mode, limit) in [(StandbyMode::Warm, 4), (mode, 2)] {
                let is_used = mode == StandbyMode::Warm;
                let demand = |copy| Demand { copy, mode, is_used, is_extra: true, is_holder_leaving: false };
                allot(
                    copies.iter_mut().map(demand).collect(),
                    limit,
                    Duration::from_mins(10),
                    Instant::now(),
                );
            }
            assert_eq!(copies.iter().filter(|copy| copy.may_stay()).count(), kept, "{mode:?}");
        }
    }
}
