//! What a candidate has seen of a lease and of its store, for the span of a takeover. It decides nothing.

use leasehold_core::{Acquire, Fence, Moment, ReplicaId, StoreError, campaign::Event};
use std::time::Duration;

/// Two readings of one expiry differ by the latency of the store, and by its rounding.
const EXPIRY_TOLERANCE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Sightings {
    pub(crate) last_held: Option<Sighting>,
    /// The outage since then.
    pub(crate) outage: Option<Outage>,
}

#[derive(Debug)]
pub(crate) struct Sighting {
    pub(crate) at: Moment,
    pub(crate) holder: ReplicaId,
    pub(crate) fence: Fence,
}

#[derive(Debug)]
pub(crate) struct Outage {
    pub(crate) last_error: StoreError,
    /// The expiry that the store reported first when it was back.
    expiry: Option<Moment>,
}

impl Sightings {
    pub(crate) fn on(&mut self, now: Moment, event: &Event) {
        match event {
            Event::Answered { answer: Acquire::Held(held), .. } if !held.reserved => {
                self.on_held(
                    Sighting { at: now, holder: held.by.clone(), fence: held.fence },
                    held.remaining,
                );
            }
            Event::Observed(record) => {
                if let Some(claim) = record.claim() {
                    let sighting = Sighting { at: now, holder: claim.replica.clone(), fence: claim.fence };
                    self.on_held(sighting, record.remaining());
                }
            }
            Event::Answered { answer: Acquire::Refused(error) | Acquire::Unknown(error), .. }
            | Event::ReadFailed(error) => {
                self.outage = Some(Outage { last_error: error.clone(), expiry: None });
            }
            _ => {}
        }
    }

    /// Some stores count the ttl anew after an outage. So only a renewal or a new term shows that a leader has outlived it.
    fn on_held(&mut self, sighting: Sighting, remaining: Duration) {
        if let Some(outage) = &mut self.outage
            && self.last_held.as_ref().is_some_and(|last| last.fence == sighting.fence)
        {
            let expiry = sighting.at.after(remaining);
            if expiry.since(*outage.expiry.get_or_insert(expiry)) <= EXPIRY_TOLERANCE {
                return;
            }
        }
        self.outage = None;
        self.last_held = Some(sighting);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_core::{StoreErrorKind, Verb};

    #[test]
    fn an_outage_counts_until_the_leader_has_renewed() {
        let at = |second: u64| Moment::from_nanos(second * 1_000_000_000);
        let seen = |second| Sighting {
            at: at(second),
            holder: "a".try_into().unwrap(),
            fence: Fence::new(1).unwrap(),
        };
        let mut sightings = Sightings::default();
        sightings.on_held(seen(0), Duration::from_secs(6));
        sightings.on(
            at(6),
            &Event::ReadFailed(StoreError::new(StoreErrorKind::Unreachable, Verb::Acquire, "store")),
        );
        sightings.on_held(seen(30), Duration::from_secs(6));
        sightings.on_held(seen(33), Duration::from_secs(3));
        assert!(sightings.outage.is_some());
        assert_eq!(sightings.last_held.as_ref().unwrap().at, at(0));
        sightings.on_held(seen(36), Duration::from_secs(5));
        assert!(sightings.outage.is_none());
        assert_eq!(sightings.last_held.unwrap().at, at(36));
    }
}
