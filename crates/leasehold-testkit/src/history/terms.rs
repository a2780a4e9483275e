//! Parts of a history that several checkers need: the claims by the store's clock, and the pauses.
//!
//! A *term* is the time for which one replica holds a lease under one fencing token, and its *claim* is the
//! store's record of it. Times are in nanoseconds, like [`Event::at`].

use super::{Event, Step, What};
use std::collections::BTreeMap;

/// Identifies the term that an event belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct TermId<'a> {
    lease: &'a str,
    replica: &'a str,
    fence: u64,
}

impl<'a> TermId<'a> {
    pub(super) fn of(event: &'a Event) -> Self {
        Self { lease: &event.lease, replica: &event.replica, fence: event.fence }
    }
}

/// A claim as the store kept it.
pub(super) struct ClaimSpan<'a> {
    pub(super) fence: u64,
    /// The first event of the claim.
    pub(super) grant: &'a Event,
    /// The last event of the claim.
    pub(super) last: &'a Event,
    /// When the claim ended, by the store's clock.
    pub(super) end: u64,
}

/// Groups the events by lease, and keeps their order.
pub(super) fn by_lease(history: &[Event]) -> BTreeMap<&str, Vec<&Event>> {
    let mut leases: BTreeMap<&str, Vec<&Event>> = BTreeMap::new();
    for event in history {
        leases.entry(&event.lease).or_default().push(event);
    }
    leases
}

/// Returns the claims of one lease, in the order of their grants.
pub(super) fn claims<'a>(events: &[&'a Event]) -> Vec<ClaimSpan<'a>> {
    let mut claims: Vec<ClaimSpan<'a>> = Vec::new();
    // The time of each token's last revocation. That time is taken when the revocation begins, so a grant or
    // a renewal of the token may still be recorded after it. Neither may make the claim live again: such a
    // renewal is ignored below, and such a grant gets a span of zero length.
    let revoked_at: BTreeMap<u64, u64> = events
        .iter()
        .filter(|event| event.what == What::Revoked)
        .map(|event| (event.fence, event.at))
        .collect();
    for event in events {
        // Search backwards: tokens normally increase, so the matching claim is almost always the last. With a
        // broken store it may be an earlier one.
        let live_claim =
            claims.iter_mut().rev().find(|claim| claim.fence == event.fence && claim.end > event.at);
        let is_revoked = revoked_at.get(&event.fence).is_some_and(|at| *at <= event.at);
        match (&event.what, live_claim) {
            (What::Held { until, .. }, Some(claim)) => {
                claim.end = *until;
                claim.last = event;
            }
            (What::Held { by: Step::Renewal, .. }, None) if is_revoked => {}
            (What::Held { until, .. }, None) => {
                let end = if is_revoked { event.at } else { *until };
                claims.push(ClaimSpan { fence: event.fence, grant: event, last: event, end });
            }
            (What::Vacated | What::Revoked, Some(claim)) => {
                claim.end = event.at;
                claim.last = event;
            }
            _ => {}
        }
    }
    claims
}

/// One interval during which a replica's process was stopped.
struct Pause {
    start: u64,
    /// `None` if the replica was never resumed.
    end: Option<u64>,
}

/// When each replica was stopped by its operating system.
pub(super) struct Pauses<'a> {
    by_replica: BTreeMap<&'a str, Vec<Pause>>,
}

impl<'a> Pauses<'a> {
    pub(super) fn of(history: &'a [Event]) -> Self {
        let mut by_replica: BTreeMap<&str, Vec<Pause>> = BTreeMap::new();
        for event in history {
            let pauses = by_replica.entry(&event.replica).or_default();
            match event.what {
                What::Paused => pauses.push(Pause { start: event.at, end: None }),
                What::Resumed => {
                    if let Some(pause) = pauses.last_mut() {
                        pause.end = Some(event.at);
                    }
                }
                _ => {}
            }
        }
        Self { by_replica }
    }

    /// Returns whether the replica was paused at any point in `from..=to`.
    pub(super) fn was_paused(&self, replica: &str, from: u64, to: u64) -> bool {
        let Some(pauses) = self.by_replica.get(replica) else { return false };
        pauses.iter().any(|pause| pause.start <= to && pause.end.is_none_or(|end| from <= end))
    }
}
