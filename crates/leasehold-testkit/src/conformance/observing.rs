//! Time for stores that judge none: their clients watch.

use super::Passing;
use leasehold_core::{
    BoxFuture, DriverStore, ManualClock,
    driver::{Collection, Documents, Driver, ObservedDriver, Selection},
};
use std::{fmt, time::Duration};

/// Time as it passes for processes that watch all the while, by a clock in the hands of the test. An
/// [`ObservedDriver`] says that an entry has expired only once it has watched it for so long.
///
/// Give the stores and this the same clock.
pub struct Observing<D: Documents> {
    stores: Vec<DriverStore<ObservedDriver<D>>>,
    clock: ManualClock,
}

impl<D: Documents> Observing<D> {
    /// These stores watch.
    #[must_use]
    pub fn by(clock: ManualClock, stores: impl IntoIterator<Item = DriverStore<ObservedDriver<D>>>) -> Self {
        Self { stores: stores.into_iter().collect(), clock }
    }

    async fn observe_all(&self) {
        for store in &self.stores {
            for collection in Collection::ALL {
                // What cannot be read is a matter of the test.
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
