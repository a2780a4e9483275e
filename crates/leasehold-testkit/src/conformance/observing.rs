//! Simulates the passing of time for stores without a clock, whose clients decide when an entry has expired.

use super::Passing;
use leasehold_core::{
    BoxFuture, DriverStore, ManualClock,
    driver::{Collection, Documents, Driver, ObservedDriver, Selection},
};
use std::{fmt, time::Duration};

/// Advances a [`ManualClock`] as if the stores had been watching their entries all the time. An
/// [`ObservedDriver`] reports an entry as expired only after it has observed that entry for the whole ttl.
///
/// The stores must use the clock that is passed to [`Observing::by`].
pub struct Observing<D: Documents> {
    stores: Vec<DriverStore<ObservedDriver<D>>>,
    clock: ManualClock,
}

impl<D: Documents> Observing<D> {
    /// Creates a time source that lets `stores` read all entries before it advances `clock`.
    #[must_use]
    pub fn by(clock: ManualClock, stores: impl IntoIterator<Item = DriverStore<ObservedDriver<D>>>) -> Self {
        Self { stores: stores.into_iter().collect(), clock }
    }

    /// Makes every store read all entries, so that the coming advance of the clock counts towards their ttls.
    async fn observe_all(&self) {
        for store in &self.stores {
            for collection in Collection::ALL {
                // Ignore errors here; the test case sees them in its own requests.
                drop(store.driver().list(collection, Selection::Prefix("")).await);
            }
        }
    }
}

impl<D: Documents> fmt::Debug for Observing<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Observing").field(&self.clock).finish()
    }
}

impl<D: Documents> Passing for Observing<D> {
    fn pass(&self, duration: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.observe_all().await;
            self.clock.advance(duration);
        })
    }

    fn is_real(&self) -> bool {
        false
    }
}
