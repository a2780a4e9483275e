//! Simulates the passing of time on servers whose clock a test cannot set.

use super::Passing;
use crate::steps::within;
use leasehold_core::{
    BoxFuture, DriverStore,
    driver::{Collection, Driver, Entry, Key, Selection, Swap},
};
use std::{fmt, slice::from_ref, time::Duration};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The ttl given to an entry whose time is used up, so that the server itself expires it.
const MIN_TTL: Duration = Duration::from_millis(1);

/// Simulates elapsed time on a real server by shortening the ttl of its live entries.
///
/// For example, advancing by 60 s leaves 40 s on an entry that had 100 s. Tests can therefore use long ttls,
/// which do not expire by accident when the test machine stalls.
///
/// Values and versions stay as they are. An entry with no time left gets a ttl of 1 ms, so that the server
/// itself expires it.
pub struct FastForward<D: Driver> {
    store: DriverStore<D>,
    other: DriverStore<D>,
}

impl<D: Driver> FastForward<D> {
    /// Creates the time source for the two handles of a [`Subject`](super::Subject).
    #[must_use]
    pub fn of(store: &DriverStore<D>, other: &DriverStore<D>) -> Self {
        Self { store: store.clone(), other: other.clone() }
    }

    /// Subtracts `by` from the ttl of an entry. If nothing is left, waits until both handles see it as
    /// expired.
    async fn shorten(&self, key: Key, entry: Entry, by: Duration) {
        let remaining = entry.liveness.left().saturating_sub(by);
        let swap = Swap::extend(key, entry.version, remaining.max(MIN_TTL));
        // Retry, because a server may refuse a ttl that has run out before the write arrives. The polling
        // helper `steps::eventually` cannot be used here, since its future is not `Send`.
        while self.other.driver().compare_and_swap(from_ref(&swap)).await[0].is_err() {
            sleep(POLL_INTERVAL).await;
        }
        if remaining.is_zero() {
            // Each handle may have its own estimate of the server's clock.
            wait_until_expired(self.store.driver(), &swap.key).await;
            wait_until_expired(self.other.driver(), &swap.key).await;
        }
    }
}

async fn wait_until_expired(driver: &impl Driver, key: &Key) {
    while let Some(entry) = driver.get(from_ref(key)).await.remove(0).expect("a readable entry")
        && entry.liveness.is_live()
    {
        sleep(POLL_INTERVAL).await;
    }
}

impl<D: Driver> fmt::Debug for FastForward<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FastForward")
    }
}

impl<D: Driver> Passing for FastForward<D> {
    fn pass(&self, duration: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            for collection in [Collection::Lease, Collection::Candidate, Collection::Message] {
                let entries = self.other.driver().list(collection, Selection::Prefix("")).await;
                for (key, entry) in entries.expect("a list of the entries") {
                    let entry = entry.expect("a readable entry");
                    if entry.liveness.is_live() {
                        within(self.shorten(key, entry, duration)).await;
                    }
                }
            }
        })
    }

    fn is_real(&self) -> bool {
        false
    }
}
