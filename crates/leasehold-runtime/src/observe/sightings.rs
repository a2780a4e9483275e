//! Records when a candidate last saw its lease held, and any store outage since. This only feeds the
//! telemetry of a takeover, and no decision depends on it.

use leasehold_core::{Acquire, Fence, Moment, ReplicaId, StoreError, internal::campaign::Event};
use std::time::Duration;

/// How far two readings of the same expiry may differ, because of the store's latency and rounding.
const EXPIRY_TOLERANCE: Duration = Duration::from_secs(1);

/// What a candidate has observed during one *campaign*, its series of attempts to acquire the lease.
#[derive(Debug)]
pub(crate) struct Sightings {
    local_replica: ReplicaId,
    ttl: Duration,
    /// The latest evidence that the lease had a live holder.
    pub(crate) last_held: Option<Sighting>,
    /// The store outage since `last_held`, if there was one.
    pub(crate) outage: Option<Outage>,
}

/// An observation that the lease was held.
#[derive(Debug)]
pub(crate) struct Sighting {
    /// The estimated time of the holder's last renewal (not of the observation), assuming that it uses the
    /// same ttl as this replica.
    pub(crate) at: Moment,
    pub(crate) holder: ReplicaId,
    pub(crate) fence: Fence,
}

/// A series of failed requests to the store.
#[derive(Debug)]
pub(crate) struct Outage {
    pub(crate) last_error: StoreError,
    /// When the latest request failed.
    last_failed_at: Moment,
    /// The first expiry that the store reported after it recovered.
    first_expiry: Option<Moment>,
}

impl Sightings {
    pub(crate) const fn new(local_replica: ReplicaId, ttl: Duration, last_held: Option<Sighting>) -> Self {
        Self { local_replica, ttl, last_held, outage: None }
    }

    /// Updates the observations from an event of the campaign.
    pub(crate) fn on(&mut self, now: Moment, event: &Event) {
        match event {
            // A lease that is only reserved for a successor has no holder yet, and a semaphore is no predecessor.
            Event::Answered { answer: Acquire::Held(held), .. }
                if !held.reserved && held.by.other_form().is_none() =>
            {
                self.on_held(now, &held.by, held.fence, held.remaining);
            }
            Event::Observed(record) => {
                if let Some(claim) = record.claim() {
                    self.on_held(now, &claim.replica, claim.fence, record.remaining());
                }
            }
            Event::Answered { answer: Acquire::Refused(error) | Acquire::Unknown(error), .. }
            | Event::ReadFailed(error) => {
                self.outage =
                    Some(Outage { last_error: error.clone(), last_failed_at: now, first_expiry: None });
            }
            _ => {}
        }
    }

    /// Records that another replica was seen holding the lease, and forgets an outage that it has survived.
    ///
    /// Some stores restart the ttl after an outage. Sightings after one are therefore ignored until a renewal
    /// or a new term proves that the holder is alive.
    fn on_held(&mut self, now: Moment, holder: &ReplicaId, fence: Fence, remaining: Duration) {
        // Ignore this replica's own grant, which the watch may report before the acquire request returns.
        if *holder == self.local_replica {
            return;
        }
        let expiry = now.after(remaining);
        let is_same_term = self.last_held.as_ref().is_some_and(|last| last.fence == fence);
        if is_same_term && let Some(outage) = &mut self.outage {
            // A renewal shows as an expiry later than the first one that was seen after the outage.
            let first_expiry = *outage.first_expiry.get_or_insert(expiry);
            let was_renewed = expiry.since(first_expiry) > EXPIRY_TOLERANCE;
            if !was_renewed {
                return;
            }
        }

        // A renewal sets the expiry one ttl ahead, so count back to estimate when it happened.
        let renewed_at = expiry.before(self.ttl).min(now);
        // An outage that the holder has survived cannot explain a later takeover, so forget it.
        if self.outage.as_ref().is_some_and(|outage| outage.last_failed_at <= renewed_at) {
            self.outage = None;
        }
        self.last_held = Some(Sighting { at: renewed_at, holder: holder.clone(), fence });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_core::{StoreErrorKind, Verb};

    fn at(second: u64) -> Moment {
        Moment::from_nanos(second * 1_000_000_000)
    }

    /// Reports the lease as held at `second`. Returns the estimated renewal time, and whether an outage is
    /// recorded.
    fn observe_held(
        sightings: &mut Sightings,
        second: u64,
        holder: &str,
        fence: u64,
        remaining: u64,
    ) -> (Moment, bool) {
        let holder = holder.try_into().unwrap();
        sightings.on_held(at(second), &holder, Fence::new(fence).unwrap(), Duration::from_secs(remaining));
        (sightings.last_held.as_ref().unwrap().at, sightings.outage.is_some())
    }

    #[test]
    fn estimates_renewal_time_and_keeps_outage_until_next_renewal() {
        let mut sightings = Sightings::new("me".try_into().unwrap(), Duration::from_secs(6), None);
        assert_eq!(observe_held(&mut sightings, 5, "a", 1, 2), (at(1), false));
        let error = StoreError::new(StoreErrorKind::Unreachable, Verb::Acquire, "store");
        sightings.on(at(6), &Event::ReadFailed(error));
        assert_eq!(observe_held(&mut sightings, 30, "a", 1, 6), (at(1), true));
        assert_eq!(observe_held(&mut sightings, 33, "a", 1, 3), (at(1), true));
        assert_eq!(observe_held(&mut sightings, 36, "a", 1, 5), (at(35), false));
        assert_eq!(
            observe_held(&mut sightings, 41, "me", 2, 6),
            (at(35), false),
            "its own grant is no sighting"
        );
    }
}
