//! Subscriptions of the store in memory.

use super::{MemoryDriver, entries::Listener};
use crate::driver::{Collection, DriverError, Event, Subscription, Topic, head::WAKE_UP_PREFIX};
use std::sync::Arc;
use tokio::sync::Notify;

/// A subscription to the changes of a [`MemoryDriver`].
#[derive(Debug)]
pub struct MemorySubscription {
    driver: MemoryDriver,
    /// Notified when a writer queues a change. Its address also identifies this subscription's [`Listener`].
    waker: Arc<Notify>,
}

impl MemorySubscription {
    pub(super) fn new(driver: MemoryDriver) -> Self {
        let waker = Arc::new(Notify::new());
        driver.entries().listeners.push(Listener::new(Arc::downgrade(&waker)));
        Self { driver, waker }
    }

    /// Runs `f` under the store's lock on this subscription's [`Listener`], which has its topics and queued
    /// changes. The listener stays registered for as long as the subscription exists.
    fn with_listener<T>(&self, f: impl FnOnce(&mut Listener) -> T) -> Option<T> {
        let mut entries = self.driver.entries();
        let listener =
            entries.listeners.iter_mut().find(|listener| listener.waker.as_ptr() == Arc::as_ptr(&self.waker));
        listener.map(f)
    }
}

impl Subscription for MemorySubscription {
    async fn update(&mut self, add: &[Topic], remove: &[Topic]) -> Result<(), DriverError> {
        self.with_listener(|listener| {
            listener.topics.extend(add.iter().cloned());
            for topic in remove {
                listener.topics.remove(topic);
            }
        });
        Ok(())
    }

    async fn next(&mut self) -> Result<Event, DriverError> {
        loop {
            while let Some(key) = self.with_listener(Listener::pop_change).flatten() {
                // An entry that was deleted or has expired since its change is skipped.
                if let Some(entry) = self.driver.entries().get(&key) {
                    return Ok(Event::Changed(key, entry));
                }
                if key.collection == Collection::Message && key.group.starts_with(WAKE_UP_PREFIX) {
                    return Ok(Event::Touched(key));
                }
            }
            self.waker.notified().await;
        }
    }
}
