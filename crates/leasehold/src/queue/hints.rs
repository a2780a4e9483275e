//! The barrier and the lulls that the roster has shown.

use leasehold_core::{AttemptId, Candidacy, Moment, roster::Barrier, store::ShareMode};

#[derive(Debug, Default)]
pub(super) struct Hints {
    barrier: Option<Barrier>,
    lulls: Vec<AttemptId>,
    heeded: Option<HeededLulls>,
}

/// The lulls that were listed when the next request was due. It does not wait for later ones, or it might never be sent.
#[derive(Debug)]
struct HeededLulls {
    ids: Vec<AttemptId>,
    since: Moment,
}

impl Hints {
    /// Takes the hints out of a roster.
    pub(super) fn take_from(&mut self, roster: &mut Vec<Candidacy>) {
        self.barrier = Barrier::latest_in(roster);
        self.lulls = roster.iter().filter(|entry| entry.is_lull()).map(|entry| entry.id).collect();
        roster.retain(|entry| !entry.is_hint());
    }

    /// How a sharer asks that has no exclusive waiter before it.
    pub(super) fn join_mode(&self) -> ShareMode {
        ShareMode::behind(self.barrier)
    }

    /// A request is due. Returns since when it waits for a lull, if it does.
    pub(super) fn heed_lulls(&mut self, now: Moment) -> Option<Moment> {
        let heeded = self.heeded.get_or_insert_with(|| HeededLulls { ids: self.lulls.clone(), since: now });
        heeded.ids.iter().any(|id| self.lulls.contains(id)).then_some(heeded.since)
    }

    /// The next request begins its own wait.
    pub(super) fn forget_heeded(&mut self) {
        self.heeded = None;
    }
}
