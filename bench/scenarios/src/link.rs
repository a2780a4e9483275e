//! The way from one node to the store in memory, with its latency and outages.

use std::sync::Arc;
use std::time::Duration;

use leasehold::StoreErrorKind;
use leasehold::store::driver::{
    Collection, Driver, DriverError, Event, Found, Key, Listed, Selection, Subscription, Swap, Swapped, Topic,
};
use leasehold::store::memory::{MemoryDriver, MemorySubscription};
use leasehold::store::{Capabilities, Finding};
use tokio::sync::watch;
use tokio::time::sleep;

/// After this time, the driver gives up a request to a silent store.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The names that [`LinkState::SlowInPart`] affects begin with this.
pub(crate) const SLOW_PREFIX: &str = "slow/";

#[derive(Debug, Clone, Copy)]
pub(crate) enum LinkState {
    Up {
        latency: Duration,
    },
    /// Only requests for some names take so long. They time out if that is too long.
    SlowInPart {
        latency: Duration,
    },
    Refusing,
    Silent,
}

impl LinkState {
    pub(crate) const HEALTHY: Self = Self::Up { latency: Duration::from_millis(2) };
    pub(crate) const SLOW: Self = Self::Up { latency: Duration::from_millis(200) };
}

/// A driver or a subscription behind a link.
#[derive(Debug)]
pub(crate) struct Link<T> {
    pub(crate) remote: T,
    pub(crate) state: watch::Receiver<LinkState>,
}

/// Returns when a request has reached the store.
async fn send(state: &watch::Receiver<LinkState>) -> Result<(), DriverError> {
    send_for(state, None).await
}

async fn send_for(state: &watch::Receiver<LinkState>, key: Option<&Key>) -> Result<(), DriverError> {
    let is_slow = key.is_some_and(|key| key.group.starts_with(SLOW_PREFIX));
    let state = match *state.borrow() {
        LinkState::SlowInPart { .. } if !is_slow => LinkState::HEALTHY,
        LinkState::SlowInPart { latency } if latency > TIMEOUT => LinkState::Silent,
        state => state,
    };
    match state {
        LinkState::Up { latency } | LinkState::SlowInPart { latency } => {
            sleep(latency).await;
            Ok(())
        }
        LinkState::Refusing => {
            sleep(Duration::from_millis(1)).await;
            Err(DriverError::refused(StoreErrorKind::Unreachable))
        }
        LinkState::Silent => {
            sleep(TIMEOUT).await;
            Err(DriverError::unknown(StoreErrorKind::TimedOut(TIMEOUT)))
        }
    }
}

impl Driver for Link<MemoryDriver> {
    type Subscription = Link<MemorySubscription>;

    fn address(&self) -> &str {
        self.remote.address()
    }

    fn capabilities(&self) -> &Capabilities {
        self.remote.capabilities()
    }

    fn time(&self) -> Option<u64> {
        self.remote.time()
    }

    async fn get(&self, keys: &[Key]) -> Vec<Found> {
        match send_for(&self.state, keys.first()).await {
            Ok(()) => self.remote.get(keys).await,
            Err(error) => vec![Err(error); keys.len()],
        }
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        send(&self.state).await?;
        self.remote.attachment(key).await
    }

    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        match send_for(&self.state, swaps.first().map(|swap| &swap.key)).await {
            Ok(()) => self.remote.compare_and_swap(swaps).await,
            Err(error) => vec![Err(error); swaps.len()],
        }
    }

    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        send(&self.state).await?;
        self.remote.list(collection, selection).await
    }

    async fn subscribe(&self) -> Result<Self::Subscription, DriverError> {
        send(&self.state).await?;
        Ok(Link { remote: self.remote.subscribe().await?, state: self.state.clone() })
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        Ok(Vec::new())
    }
}

impl Subscription for Link<MemorySubscription> {
    async fn update(&mut self, add: &[Topic], remove: &[Topic]) -> Result<(), DriverError> {
        send(&self.state).await?;
        self.remote.update(add, remove).await
    }

    /// An event that meets an outage ends the subscription, so that none is lost unnoticed.
    async fn next(&mut self) -> Result<Event, DriverError> {
        let event = self.remote.next().await?;
        match *self.state.borrow() {
            LinkState::Up { .. } | LinkState::SlowInPart { .. } => Ok(event),
            LinkState::Refusing | LinkState::Silent => Err(DriverError::refused(StoreErrorKind::Unreachable)),
        }
    }
}
