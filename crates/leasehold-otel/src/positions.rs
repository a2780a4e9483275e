//! Which replicas lead and until when: recorded from events, and compared with the clock when it is read.
//!
//! A leader *trusts* its lease until shortly before it would expire at the store. A *term* is one unbroken
//! period of leadership, identified by its fencing token (`fence`). A *position* is a snapshot of whether one
//! replica leads one lease.

use leasehold_core::{Clock, Moment, internal::sync::lock};
use leasehold_runtime::{LeaseName, ReplicaId, extension::Vitals};
use opentelemetry::KeyValue;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

/// A lease, and the replica that leads or campaigns for it.
type Key = (LeaseName, ReplicaId);

/// The leases that the replicas of this process hold or want. It stores deadlines, not states, so a process
/// that was paused past its deadline does not claim to lead when it resumes.
#[derive(Debug)]
pub(crate) struct Positions {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    /// What keeps the replicas from leading, and from being ready.
    pub(crate) vitals: Vitals,
}

#[derive(Debug, Default)]
struct State {
    /// The replicas that lead or campaign for a lease with a metric label of its own.
    candidates: HashMap<Key, Candidate>,
    /// The fencing tokens and deadlines of held leases that have no metric label of their own: shards, and
    /// leases beyond the label limit.
    unlabelled: HashMap<Key, Term>,
    /// The metric label and the last reported ttl of each lease.
    ttls: HashMap<LeaseName, (KeyValue, Duration)>,
}

/// A term and the end of its trust. Ordered by fencing token first, so that a later term is always greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Term {
    fence: u64,
    until: Moment,
}

/// A replica that leads or campaigns for a lease with a metric label of its own.
#[derive(Debug)]
struct Candidate {
    /// The labels `lease` and `replica`.
    labels: [KeyValue; 2],
    /// The fencing token of the current or last term; `None` if the replica has not led yet.
    fence: Option<u64>,
    /// Until when the lease can be trusted; the clock's origin if the replica does not lead.
    until: Moment,
}

/// Whether one replica leads one lease, and for how much longer.
#[derive(Debug)]
pub(crate) struct Position {
    /// The labels `lease` and `replica`.
    pub(crate) labels: [KeyValue; 2],
    /// The fencing token of the current or last term; `None` if the replica has not led yet.
    pub(crate) fence: Option<u64>,
    /// How long the lease can still be trusted; zero if the replica does not lead.
    pub(crate) remaining: Duration,
}

impl Position {
    pub(crate) const fn is_leader(&self) -> bool {
        !self.remaining.is_zero()
    }
}

impl Positions {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, state: Mutex::default(), vitals: Vitals::default() }
    }

    /// Records a candidate, and clears its obstacle. A replica that already leads, and campaigns for the same
    /// lease again, still leads.
    pub(crate) fn join(&self, (lease, replica): (&LeaseName, &ReplicaId), label: KeyValue) {
        self.vitals.clear_obstacle(lease, replica);
        let mut state = lock(&self.state);
        state.candidates.entry((lease.clone(), replica.clone())).or_insert_with(|| Candidate {
            labels: [label, KeyValue::new("replica", replica.as_str().to_owned())],
            fence: None,
            until: Moment::ORIGIN,
        });
    }

    /// Records that a candidate leads under a fencing token for the next `trusted_for`. Zero means that it no
    /// longer leads, and also ends a term that [`Self::set_unlabelled_term`] has recorded. Late reports of
    /// earlier terms are ignored.
    pub(crate) fn set_term(
        &self,
        (lease, replica): (&LeaseName, &ReplicaId),
        fence: u64,
        trusted_for: Duration,
    ) {
        let has_ended = trusted_for.is_zero();
        let until = if has_ended { Moment::ORIGIN } else { self.clock.now().after(trusted_for) };
        let mut state = lock(&self.state);
        let key = (lease.clone(), replica.clone());
        if has_ended && state.unlabelled.get(&key).is_some_and(|term| term.fence <= fence) {
            state.unlabelled.remove(&key);
        }
        if let Some(candidate) = state.candidates.get_mut(&key)
            && candidate.fence.is_none_or(|latest| latest <= fence)
        {
            candidate.until = until;
            candidate.fence = Some(fence);
        }
    }

    /// Records a leader whose lease has no metric label of its own, for [`Self::held_leases`] and
    /// [`Self::least_trust`].
    pub(crate) fn set_unlabelled_term(
        &self,
        (lease, replica): (&LeaseName, &ReplicaId),
        fence: u64,
        trusted_for: Duration,
    ) {
        let now = self.clock.now();
        let terms = &mut lock(&self.state).unlabelled;
        if terms.len() == terms.capacity() {
            // The end of a term may never be reported, so expired terms are evicted before the map grows.
            terms.retain(|_, term| term.until > now);
            // Leave as many free slots as there are live terms, which amortizes the cost of the scan.
            terms.reserve(terms.len());
        }
        let term = terms.entry((lease.clone(), replica.clone())).or_insert(Term { fence, until: now });
        // A late report must neither replace a newer term nor shorten this one.
        let reported = Term { fence, until: now.after(trusted_for) };
        *term = reported.max(*term);
    }

    /// Returns the leases that this process leads now, with their fencing tokens. If `name` is given, returns
    /// only that lease.
    pub(crate) fn held_leases(&self, name: Option<&str>) -> Vec<(LeaseName, u64)> {
        let now = self.clock.now();
        let state = lock(&self.state);
        let is_selected = |lease: &LeaseName| name.is_none_or(|name| lease.as_str() == name);

        let mut leases = Vec::new();
        for ((lease, _), candidate) in &state.candidates {
            if let Some(fence) = candidate.fence
                && candidate.until > now
                && is_selected(lease)
            {
                leases.push((lease.clone(), fence));
            }
        }
        for ((lease, _), term) in &state.unlabelled {
            if term.until > now && is_selected(lease) {
                leases.push((lease.clone(), term.fence));
            }
        }
        leases
    }

    /// Removes a candidate that has left an election. A candidate that still leads is kept, because
    /// another task of this process then holds the lease.
    pub(crate) fn leave(&self, (lease, replica): (&LeaseName, &ReplicaId)) {
        let now = self.clock.now();
        let mut state = lock(&self.state);
        let key = (lease.clone(), replica.clone());
        if state.candidates.get(&key).is_some_and(|candidate| candidate.until <= now) {
            state.candidates.remove(&key);
        }
    }

    /// Returns the labels of the candidates that cannot use a resource. Shards have none.
    pub(crate) fn candidates_without_resource(&self) -> Vec<[KeyValue; 2]> {
        let keys = self.vitals.without_resource();
        let state = lock(&self.state);
        keys.iter().filter_map(|key| Some(state.candidates.get(key)?.labels.clone())).collect()
    }

    /// Returns, for each group and replica, the shortest time for which one of the shards that it leads can
    /// still be trusted.
    pub(crate) fn least_trust(
        &self,
        group_of: impl Fn(&LeaseName) -> Option<LeaseName>,
    ) -> HashMap<(LeaseName, ReplicaId), Duration> {
        let now = self.clock.now();
        // The map is cloned so that the lock, which renewals need, is not held while `group_of` runs.
        let terms = lock(&self.state).unlabelled.clone();
        let mut minimums = HashMap::new();
        for ((lease, replica), Term { until, .. }) in terms {
            if let Some(group) = group_of(&lease)
                && until > now
            {
                let remaining = minimums.entry((group, replica)).or_insert(Duration::MAX);
                *remaining = until.since(now).min(*remaining);
            }
        }
        minimums
    }

    /// Records the ttl of a lease or group. The label of the first call is kept.
    pub(crate) fn set_ttl(&self, lease: &LeaseName, label: KeyValue, ttl: Duration) {
        let mut state = lock(&self.state);
        match state.ttls.get_mut(lease) {
            Some((_, current_ttl)) => *current_ttl = ttl,
            None => {
                state.ttls.insert(lease.clone(), (label, ttl));
            }
        }
    }

    /// Returns the current positions for the leases that have a metric label of their own.
    pub(crate) fn snapshot(&self) -> Vec<Position> {
        let now = self.clock.now();
        let position = |candidate: &Candidate| Position {
            labels: candidate.labels.clone(),
            fence: candidate.fence,
            remaining: candidate.until.since(now),
        };
        lock(&self.state).candidates.values().map(position).collect()
    }

    /// Returns the metric label and the last reported ttl of each lease or group.
    pub(crate) fn ttls(&self) -> Vec<(KeyValue, Duration)> {
        lock(&self.state).ttls.values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_core::ManualClock;

    #[test]
    fn leave_removes_candidate_only_after_its_term_ends() {
        let positions = Positions::new(Arc::new(ManualClock::starting_at(Moment::from_nanos(1))));
        let (lease, replica) = ("nightly".try_into().unwrap(), "r".try_into().unwrap());
        let key = (&lease, &replica);
        positions.join(key, KeyValue::new("lease", "nightly"));
        positions.set_term(key, 1, Duration::from_secs(9));
        positions.leave(key);
        assert_eq!(positions.snapshot().len(), 1, "another work of this process holds it");
        positions.set_term(key, 1, Duration::ZERO);
        positions.leave(key);
        assert!(positions.snapshot().is_empty());
        positions.set_term(key, 1, Duration::ZERO);
        assert!(positions.snapshot().is_empty(), "a release that was confirmed late");
    }

    #[test]
    fn current_term_survives_stale_release_and_rejoin() {
        let positions = Positions::new(Arc::new(ManualClock::starting_at(Moment::from_nanos(1))));
        let (lease, replica) = ("l".try_into().unwrap(), "r".try_into().unwrap());
        let (key, label) = ((&lease, &replica), KeyValue::new("lease", "l"));
        positions.join(key, label.clone());
        positions.set_term(key, 2, Duration::from_secs(9));
        positions.set_term(key, 1, Duration::ZERO);
        positions.join(key, label);
        assert_eq!(positions.snapshot()[0].remaining, Duration::from_secs(9));
        positions.set_term(key, 2, Duration::ZERO);
        assert_eq!(positions.snapshot()[0].remaining, Duration::ZERO);
    }
}
