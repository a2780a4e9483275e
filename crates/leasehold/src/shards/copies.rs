//! Shares out the room for standby copies on a member of a group that keeps warm. It does no I/O.

use crate::election::StandbyMode;
use std::time::Duration;
use tokio::time::Instant;

/// What the group remembers of the copy that one election may have.
pub(super) struct CopyState {
    pub(super) mode: StandbyMode,
    /// Whether the copy counts towards the limit, and so may stay.
    has_room: bool,
    /// Since when the plan has no use for the election.
    unused_since: Option<Instant>,
}

/// What the plan wants of one election.
pub(super) struct Demand<'a> {
    pub(super) copy: &'a mut CopyState,
    pub(super) mode: StandbyMode,
    /// Whether the election has a role, be it that of the target.
    pub(super) is_used: bool,
    /// Whether a copy comes on top of the member's share.
    pub(super) is_extra: bool,
}

impl CopyState {
    pub(super) const NEW: Self = Self { mode: StandbyMode::Off, has_room: false, unused_since: None };

    /// Whether the election may stay for the sake of its copy, although it has no role.
    pub(super) const fn may_stay(&self) -> bool {
        self.has_room
    }
}

/// Standbys get room first, and among them those that have it already. What is left is for the copies that the plan
/// has ceased to use within `grace`: their replacements are still cold, and the change may be undone.
pub(super) fn allot(mut demands: Vec<Demand<'_>>, mut room: usize, grace: Duration, now: Instant) {
    demands.sort_by_key(|demand| (demand.mode == StandbyMode::Off, !demand.copy.has_room));
    for Demand { copy, mode, is_used, is_extra } in demands {
        copy.unused_since = (!is_used).then(|| copy.unused_since.unwrap_or(now));
        let is_wanted = copy.unused_since.is_none_or(|since| now - since < grace);
        copy.has_room = is_wanted && (!is_extra || room > 0);
        if copy.has_room && is_extra {
            room -= 1;
        }
        copy.mode = if copy.has_room || mode == StandbyMode::Off { mode } else { StandbyMode::Cold };
    }
}
