//! Skips the at-most-once slots whose record the store may have lost in a restart.

use super::settings::Settings;
use leasehold_core::schedule::{Ledger, Slot, SlotReport};

/// Call this before a slot is claimed at `now`. See [`Ledger::skip_lost`] for the rest.
pub(super) fn skip_slots(
    settings: &Settings,
    ledger: &mut Ledger,
    now: Slot,
    triggered: Option<Slot>,
) -> Vec<SlotReport> {
    let Some(age) = settings.ctx.store.shared().time_since_loss() else { return Vec::new() };
    ledger.skip_lost(settings.now_behind(age).min(now), triggered)
}
