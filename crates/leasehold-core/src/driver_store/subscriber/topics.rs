//! Keeps the topics of the driver's subscription in step with the open watches and inboxes.
//!
//! A watch of all leases needs [`Topic::Leases`], which makes the topics of single leases redundant. Those
//! are then removed, unless `Topic::Leases` delivers no events and the leases must be polled.

use super::{inboxes::Inboxes, refusals::Refusals, watches::Watches};
use crate::{
    LeaseName,
    driver::{DriverError, SessionId, Topic},
    driver_store::dyn_driver::DynSubscription,
};
use std::collections::BTreeSet;

/// The topics of the current subscription.
#[derive(Debug, Default)]
pub(super) struct Topics {
    /// The subscribed topics of the kinds [`Topic::Leases`] and [`Topic::Messages`].
    general: BTreeSet<Topic>,
    /// The subscribed topics of single leases.
    leases: BTreeSet<Topic>,
    /// The subscribed topics of the holders' sessions.
    sessions: BTreeSet<Topic>,
    /// The leases whose topics may have to be added or removed; `None` if all leases must be compared.
    changed: Option<BTreeSet<LeaseName>>,
    /// The topics that the store has refused. They stay in the sets above as if they were subscribed, so
    /// that each update does not ask for them again.
    pub(super) refusals: Refusals,
    /// Whether the last update succeeded, and the needed topics have not changed since.
    is_up_to_date: bool,
    /// Whether a watched lease may have been without a topic since the last successful update.
    has_gap: bool,
}

/// The topics to add to a subscription, and to remove from it.
#[derive(Default)]
struct Difference {
    add: Vec<Topic>,
    remove: Vec<Topic>,
}

impl Difference {
    fn between(subscribed: &BTreeSet<Topic>, required: &BTreeSet<Topic>) -> Self {
        let add = required.difference(subscribed).cloned().collect();
        Self { add, remove: subscribed.difference(required).cloned().collect() }
    }

    fn apply(self, subscribed: &mut BTreeSet<Topic>) {
        subscribed.extend(self.add);
        for topic in &self.remove {
            subscribed.remove(topic);
        }
    }
}

impl Topics {
    /// Records that the needed topics may have changed.
    pub(super) const fn invalidate(&mut self) {
        self.is_up_to_date = false;
    }

    pub(super) const fn is_outdated(&self) -> bool {
        !self.is_up_to_date
    }

    /// Subscribes to exactly the topics of leases and messages that the open watches and inboxes need.
    /// Returns whether a watched lease may have been without a topic for a while, and so have missed changes.
    pub(super) async fn update(
        &mut self,
        subscription: &mut dyn DynSubscription,
        watches: &mut Watches,
        inboxes: &Inboxes,
    ) -> Result<bool, DriverError> {
        if self.is_up_to_date {
            return Ok(false);
        }

        let was_polling = self.must_poll_leases(subscription);
        let mut result = self.try_to_update(subscription, watches, inboxes).await;
        if result.is_ok() && self.must_poll_leases(subscription) && !was_polling {
            // The per-lease topics were replaced by the topic for all leases, which the store has refused.
            // Subscribe to them again.
            self.has_gap = true;
            result = self.try_to_update(subscription, watches, inboxes).await;
        }

        self.is_up_to_date = result.is_ok();
        // A failed update may leave a lease without a topic, which the next successful one reports.
        let had_gap = std::mem::replace(&mut self.has_gap, result.is_err());
        result.map(|()| had_gap)
    }

    /// Returns whether [`Topic::Leases`] delivers no events, because the driver polls it or the store refuses
    /// it.
    fn must_poll_leases(&self, subscription: &dyn DynSubscription) -> bool {
        subscription.polls_leases() || self.refusals.get(&Topic::Leases).is_some()
    }

    /// Sends the difference between the subscribed and the needed topics, and records it on success.
    async fn try_to_update(
        &mut self,
        subscription: &mut dyn DynSubscription,
        watches: &mut Watches,
        inboxes: &Inboxes,
    ) -> Result<(), DriverError> {
        let mut required_topics: BTreeSet<Topic> =
            inboxes.recipients().cloned().map(Topic::Messages).collect();
        if watches.watches_all() {
            required_topics.insert(Topic::Leases);
        }
        let general = Difference::between(&self.general, &required_topics);

        let all_leases_covered = watches.watches_all() && !self.must_poll_leases(subscription);
        let leases = self.lease_difference(watches, all_leases_covered);

        let combined = Difference {
            add: general.add.iter().chain(&leases.add).cloned().collect(),
            remove: general.remove.iter().chain(&leases.remove).cloned().collect(),
        };
        self.refusals.update(subscription, &combined.add, &combined.remove).await?;
        general.apply(&mut self.general);
        leases.apply(&mut self.leases);
        // While every lease is covered, single leases are not tracked.
        self.changed = if all_leases_covered { None } else { Some(BTreeSet::new()) };
        Ok(())
    }

    /// Returns the topics of single leases to add and remove. A process may watch a hundred thousand leases,
    /// so only those that changed are compared, if they are known.
    ///
    /// Takes the changed names from `watches`. If single leases are tracked, the names stay in `self.changed`
    /// until an update succeeds.
    fn lease_difference(&mut self, watches: &mut Watches, all_leases_covered: bool) -> Difference {
        let changed = watches.take_changed();
        if all_leases_covered {
            return Difference::between(&self.leases, &BTreeSet::new());
        }
        let Some(pending_names) = &mut self.changed else {
            return Difference::between(&self.leases, &watches.names().cloned().map(Topic::Lease).collect());
        };
        pending_names.extend(changed);

        let mut difference = Difference::default();
        for name in &*pending_names {
            let topic = Topic::Lease(name.clone());
            match (watches.is_watched_by_name(name), self.leases.contains(&topic)) {
                (true, false) => difference.add.push(topic),
                (false, true) => difference.remove.push(topic),
                (true, true) | (false, false) => {}
            }
        }
        difference
    }

    /// Returns whether the subscribed sessions are `session_ids`, which must be sorted.
    fn has_exactly_sessions(&self, session_ids: &[&SessionId]) -> bool {
        let mut pairs = self.sessions.iter().zip(session_ids);
        session_ids.len() == self.sessions.len()
            && pairs.all(|(topic, required_id)| matches!(topic, Topic::Session(id) if id == *required_id))
    }

    /// Subscribes to the end of exactly these `sessions`, each of which shows that a holder's process is
    /// alive. Passing them sorted makes the call cheaper if nothing has changed.
    pub(super) async fn update_sessions(
        &mut self,
        subscription: &mut dyn DynSubscription,
        sessions: impl Iterator<Item = &SessionId>,
    ) -> Result<(), DriverError> {
        // This runs after every event, and the sessions seldom change, so compare them first.
        let session_ids: Vec<_> = sessions.collect();
        if self.has_exactly_sessions(&session_ids) {
            return Ok(());
        }

        let required_topics = session_ids.into_iter().cloned().map(Topic::Session).collect();
        let difference = Difference::between(&self.sessions, &required_topics);
        self.refusals.update(subscription, &difference.add, &difference.remove).await?;
        difference.apply(&mut self.sessions);
        Ok(())
    }
}
