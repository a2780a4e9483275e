//! The subscription of an `ObservedDriver`, which turns changes of documents into changes of entries.

use super::{
    super::{Change, Changes, Collection, Documents, DriverError, Event, Key, Subscription, Topic, Version},
    Shared,
};
use std::{collections::HashMap, fmt, sync::Arc};

/// A subscription to entry changes in an [`ObservedDriver`](super::ObservedDriver).
pub struct ObservedSubscription<D: Documents> {
    shared: Arc<Shared<D>>,
    changes: D::Changes,
    /// The last reported version of each lease: a write that only extends it is not reported. Messages are
    /// written once, so they need no entry here.
    reported_versions: HashMap<Key, Version>,
}

impl<D: Documents> ObservedSubscription<D> {
    pub(super) fn new(shared: Arc<Shared<D>>, changes: D::Changes) -> Self {
        Self { shared, changes, reported_versions: HashMap::new() }
    }
}

impl<D: Documents> fmt::Debug for ObservedSubscription<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ObservedSubscription").field(&self.shared.documents).finish()
    }
}

impl<D: Documents> Subscription for ObservedSubscription<D> {
    async fn update(&mut self, add: &[Topic], remove: &[Topic]) -> Result<(), DriverError> {
        self.reported_versions.retain(|key, _| !remove.iter().any(|topic| topic.covers(key)));
        self.changes.update(add, remove).await
    }

    async fn next(&mut self) -> Result<Event, DriverError> {
        loop {
            let (key, document) = match self.changes.next().await? {
                Change::Written(key, document) => (key, document),
                Change::Removed(key) => {
                    self.reported_versions.remove(&key);
                    self.shared.observations.forget(&key);
                    // A removed message was delivered or has expired, so there is nothing to report.
                    if key.collection == Collection::Message {
                        continue;
                    }
                    return Ok(Event::Touched(key));
                }
                Change::Missed => return Ok(Event::Missed),
            };

            let version = document.content.version.clone();
            let observed = self.shared.observe_change(&key, document);
            if key.collection == Collection::Message {
                return Ok(Event::Changed(key, observed.entry));
            }
            if self.reported_versions.get(&key) != Some(&version) {
                self.reported_versions.insert(key.clone(), version);
                return Ok(Event::Changed(key, observed.entry));
            }
        }
    }

    async fn check(&mut self) -> Result<(), DriverError> {
        self.changes.check().await
    }
}
