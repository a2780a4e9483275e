//! Finds, remembers and retries the topics to which the store denies a subscription.
//!
//! A store refuses an update as a whole, and does not say for which topic. So a refused update is bisected to
//! find the topics that caused the refusal.
//!
//! After 64 refusals, the remaining topics count as refused too. A new watch or inbox with a refused topic
//! fails, but a live scope, such as that of a node's held leases, still opens. A watch that is already open
//! reports the refusal, and its refused leases are read once a second, as is a refused inbox. A failed read
//! is reported only to the watches of its leases.
//!
//! Once a second, one refused topic is requested again. If the store accepts it, all others are requested
//! too.

use crate::{
    StoreErrorKind,
    driver::{DriverError, Topic},
    driver_store::dyn_driver::DynSubscription,
};
use std::{
    collections::{BTreeMap, VecDeque},
    ops::Bound::{Excluded, Unbounded},
};

/// The number of refused requests after which bisection stops, and treats the remaining topics as refused.
/// The limit is needed because no events are delivered during bisection. Finding one topic among a hundred
/// thousand takes 18 refusals.
const MAX_REFUSALS: usize = 64;

/// The topics that the store has refused, each with its error.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    refused: BTreeMap<Topic, DriverError>,
    /// The refusals that were not reported yet.
    unreported: Vec<(Topic, DriverError)>,
    /// The position of the round robin in [`retry`](Self::retry).
    last_retried: Option<Topic>,
}

impl Refusals {
    pub(super) fn get(&self, topic: &Topic) -> Option<&DriverError> {
        self.refused.get(topic)
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.refused.keys()
    }

    pub(super) fn take_unreported(&mut self) -> Vec<(Topic, DriverError)> {
        std::mem::take(&mut self.unreported)
    }

    /// Subscribes to `add`, and unsubscribes from `remove`. A topic in `add` that the store refuses is
    /// recorded, and does not make the call fail.
    pub(super) async fn update(
        &mut self,
        subscription: &mut dyn DynSubscription,
        add: &[Topic],
        remove: &[Topic],
    ) -> Result<(), DriverError> {
        if add.is_empty() && remove.is_empty() {
            return Ok(());
        }

        let mut new_refusals = BTreeMap::new();
        match subscription.update(add, remove).await {
            Err(error) if is_refusal(&error) && !add.is_empty() => {
                new_refusals = add_by_bisection(subscription, add, error).await?;
                // The removals were refused with the rest of the update, so send them again.
                if !remove.is_empty() {
                    subscription.update(&[], remove).await?;
                }
            }
            result => result?,
        }

        // Forget earlier refusals of the topics that are now accepted or removed.
        for topic in add.iter().chain(remove).filter(|topic| !new_refusals.contains_key(topic)) {
            self.refused.remove(topic);
        }
        // Report a refusal only the first time.
        for (topic, error) in new_refusals {
            let is_new = self.refused.insert(topic.clone(), error.clone()).is_none();
            if is_new {
                self.unreported.push((topic, error));
            }
        }
        Ok(())
    }

    /// Retries one refused topic, in round-robin order. If the store now accepts it, the permissions have
    /// probably changed, so all other refused topics are retried too.
    pub(super) async fn retry(&mut self, subscription: &mut dyn DynSubscription) -> Result<(), DriverError> {
        // Take the topic after the last retried one, and wrap around at the end.
        let after = self.last_retried.take().map_or(Unbounded, Excluded);
        let next = self.refused.range((after, Unbounded)).chain(&self.refused).next();
        let Some(topic) = next.map(|(topic, _)| topic.clone()) else { return Ok(()) };
        self.last_retried = Some(topic.clone());
        self.update(subscription, std::slice::from_ref(&topic), &[]).await?;
        if self.refused.contains_key(&topic) {
            return Ok(());
        }

        let others: Vec<_> = self.topics().cloned().collect();
        self.update(subscription, &others, &[]).await
    }
}

/// Bisects topics that were refused together with `error`, and adds those that the store accepts. Returns the
/// others.
async fn add_by_bisection(
    subscription: &mut dyn DynSubscription,
    topics: &[Topic],
    error: DriverError,
) -> Result<BTreeMap<Topic, DriverError>, DriverError> {
    // Split the largest parts first, so that an early stop wrongly counts only a few topics as refused.
    let mut parts = VecDeque::from([(topics, error)]);
    let mut refused = BTreeMap::new();
    let mut refusal_count = 1;

    while let Some((part, error)) = parts.pop_front() {
        if part.len() == 1 || refusal_count >= MAX_REFUSALS {
            refused.extend(part.iter().map(|topic| (topic.clone(), error.clone())));
            continue;
        }
        for half in part.chunks(part.len().div_ceil(2)) {
            match subscription.update(half, &[]).await {
                Err(error) if is_refusal(&error) => {
                    refusal_count += 1;
                    parts.push_back((half, error));
                }
                result => result?,
            }
        }
    }
    Ok(refused)
}

fn is_refusal(error: &DriverError) -> bool {
    *error.kind() == StoreErrorKind::Denied
}
