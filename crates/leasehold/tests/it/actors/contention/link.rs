//! The way of one node to the store in memory, with its faults and a count of its traffic.

use crate::actors::stage::MS;
use leasehold::store::{
    Capabilities, Finding, StoreErrorKind,
    driver::{
        Collection, Driver, DriverError, Event, Found, Key, Listed, Selection, Subscription, Swap, Swapped,
        Topic,
    },
    memory::{MemoryDriver, MemorySubscription},
};
use leasehold_core::internal::head::Head;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::VecDeque,
    future::pending,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::time::{Instant, sleep, sleep_until};

/// How a link behaves, and what has passed it.
#[derive(Debug)]
pub(super) struct State {
    pub(super) round_trip: Duration,
    pub(super) can_wake: bool,
    /// The node is dead.
    pub(super) is_cut: bool,
    /// The node sends and receives nothing until then.
    pub(super) stalled_until: Instant,
    /// Events are lost until then, and the node is told so afterwards, as after a reconnection.
    pub(super) deaf_until: Instant,
    /// The share of wake-ups that is lost without a trace.
    pub(super) wake_up_loss: f64,
    /// The store refuses the subscription to wake-ups.
    pub(super) refuses_wake_ups: bool,
    /// The node is alive and keeps its entries, but its reads of the lease fail.
    pub(super) fails_reads: bool,
    pub(super) requests: usize,
    /// The entries in answers and events. They are most of the bytes.
    pub(super) entries: usize,
    rng: StdRng,
}

#[derive(Debug, Clone)]
pub(super) struct Link {
    store: MemoryDriver,
    capabilities: Capabilities,
    state: Arc<Mutex<State>>,
}

impl Link {
    pub(super) fn new(store: &MemoryDriver, can_wake: bool, seed: u64) -> Self {
        let mut capabilities = store.capabilities().clone();
        // As on Redis and PostgreSQL.
        capabilities.wake_up = 5 * MS;
        let state = State {
            round_trip: MS,
            can_wake,
            is_cut: false,
            stalled_until: Instant::now(),
            deaf_until: Instant::now(),
            wake_up_loss: 0.0,
            refuses_wake_ups: false,
            fails_reads: false,
            requests: 0,
            entries: 0,
            rng: StdRng::seed_from_u64(seed),
        };
        Self { store: store.clone(), capabilities, state: Arc::new(Mutex::new(state)) }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Returns once the node runs, which a dead one never does.
    pub(super) async fn running(&self) {
        let stalled_until = self.state().stalled_until;
        if stalled_until > Instant::now() {
            sleep_until(stalled_until).await;
        }
        if self.state().is_cut {
            pending::<()>().await;
        }
    }

    async fn send<T>(&self, request: impl Future<Output = T>) -> T {
        self.running().await;
        self.state().requests += 1;
        let answer = request.await;
        let round_trip = self.state().round_trip;
        sleep(round_trip).await;
        self.running().await;
        answer
    }
}

impl Driver for Link {
    type Subscription = Events;

    fn address(&self) -> &str {
        self.store.address()
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn time(&self) -> Option<u64> {
        self.store.time()
    }

    async fn get(&self, keys: &[Key]) -> Vec<Found> {
        let found = self.send(self.store.get(keys)).await;
        let mut state = self.state();
        state.entries += found.len();
        if state.fails_reads { vec![Err(StoreErrorKind::Unreachable.into()); keys.len()] } else { found }
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        self.send(self.store.attachment(key)).await
    }

    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        self.send(self.store.compare_and_swap(swaps)).await
    }

    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        let listed = self.send(self.store.list(collection, selection)).await?;
        self.state().entries += listed.len();
        Ok(listed)
    }

    fn can_wake(&self) -> bool {
        self.state().can_wake
    }

    async fn head(&self, group: &str, nodes: usize) -> Result<Head, DriverError> {
        let head = self.send(self.store.head(group, nodes)).await?;
        self.state().entries += head.entries.len();
        Ok(head)
    }

    async fn delete_and_wake(&self, leavers: &[(Key, usize)]) -> Result<(), DriverError> {
        self.send(self.store.delete_and_wake(leavers)).await
    }

    async fn subscribe(&self) -> Result<Events, DriverError> {
        let events = self.store.subscribe().await?;
        Ok(Events { events, link: self.clone(), in_transit: VecDeque::new() })
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        Ok(Vec::new())
    }
}

pub(super) struct Events {
    events: MemorySubscription,
    link: Link,
    /// Each event with the time of its arrival.
    in_transit: VecDeque<(Instant, Event)>,
}

impl Events {
    fn transmit(&mut self, event: Event) {
        let state = &mut *self.link.state();
        let is_wake_up = matches!(event, Event::Touched(_));
        if state.is_cut || (is_wake_up && state.rng.random_bool(state.wake_up_loss)) {
            return;
        }
        if state.deaf_until <= Instant::now() {
            state.entries += usize::from(!is_wake_up);
            self.in_transit.push_back((Instant::now() + state.round_trip, event));
        } else if self.in_transit.back() != Some(&(state.deaf_until, Event::Missed)) {
            self.in_transit.push_back((state.deaf_until, Event::Missed));
        }
    }
}

impl Subscription for Events {
    async fn update(&mut self, add: &[Topic], remove: &[Topic]) -> Result<(), DriverError> {
        let is_for_wake_ups =
            |topic: &Topic| matches!(topic, Topic::Messages(to) if to.as_str().starts_with("wake~"));
        if self.link.state().refuses_wake_ups && add.iter().any(is_for_wake_ups) {
            return self.link.send(async { Err(StoreErrorKind::Denied.into()) }).await;
        }
        self.link.send(self.events.update(add, remove)).await
    }

    async fn next(&mut self) -> Result<Event, DriverError> {
        loop {
            let due = self.in_transit.front().map(|(at, _)| *at);
            let arrival = async {
                let Some(due) = due else { return pending().await };
                if due > Instant::now() {
                    sleep_until(due).await;
                }
                self.link.running().await;
            };
            let event = tokio::select! {
                biased;
                event = self.events.next() => event?,
                () = arrival => return Ok(self.in_transit.pop_front().unwrap().1),
            };
            self.transmit(event);
        }
    }
}
