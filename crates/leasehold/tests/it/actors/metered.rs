//! The driver in memory, with a count of what it is asked and what it reports.

use super::stage::{MS, Stage};
use leasehold::{
    SharedStore,
    store::{
        Capabilities, DriverStore, Finding,
        driver::{
            Collection, Driver, DriverError, Event, Found, Key, Listed, Selection, Subscription, Swap,
            Swapped, Topic, Write,
        },
        memory::{MemoryDriver, MemorySubscription},
    },
};
use leasehold_core::internal::{head::Head, link::Limits};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep, sleep_until};

/// Clones share the counts and the queue.
#[derive(Debug, Clone)]
pub(super) struct Metered {
    pub(super) driver: MemoryDriver,
    counts: Counter,
    /// Set if requests take time. A request costs its time also if the caller stops waiting.
    busy_until: Option<Arc<Mutex<Instant>>>,
    /// Set if all requests cost the same.
    slow: Option<(Duration, Limits)>,
    /// The time of each request, however many there are.
    latency: Duration,
    /// What each listed entry adds to the cost of a request.
    entry_cost: Duration,
    has_digests: bool,
    can_wake: bool,
    capabilities: Capabilities,
    delivery: Delivery,
}

/// When subscriptions get their events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Delivery {
    AtOnce,
    /// Once in each `wake_up` of the capabilities.
    AtTicks,
    Never,
}

/// The number of entries, by verb and collection, such as `get lease`; and of the topics under `subscribe`.
/// `request` counts whole requests.
#[derive(Debug, Default)]
pub(super) struct Counts(BTreeMap<String, usize>);

impl Counts {
    pub(super) fn of(&self, what: &str) -> usize {
        self.0.get(what).copied().unwrap_or(0)
    }
}

#[derive(Debug, Clone, Default)]
struct Counter(Arc<Mutex<Counts>>);

impl Counter {
    fn add(&self, what: String) {
        *self.0.lock().unwrap().0.entry(what).or_default() += 1;
    }

    fn entry(&self, verb: &str, collection: Collection) {
        self.add(format!("{verb} {}", collection.as_str()));
    }
}

impl Metered {
    pub(super) fn new(stage: &Stage) -> Self {
        Self {
            driver: stage.memory.driver().clone(),
            counts: Counter::default(),
            busy_until: None,
            slow: None,
            latency: Duration::ZERO,
            entry_cost: Duration::ZERO,
            has_digests: true,
            can_wake: false,
            capabilities: stage.memory.driver().capabilities().clone(),
            delivery: Delivery::AtOnce,
        }
    }

    pub(super) fn distant(self, latency: Duration) -> Self {
        Self { latency, ..self }
    }

    /// Lets waiters sleep, as Redis and PostgreSQL do.
    pub(super) fn waking(self, can_wake: bool) -> Self {
        Self { can_wake, ..self }
    }

    /// Serves one request at a time, and takes its time for each.
    pub(super) fn queued(self) -> Self {
        Self { busy_until: Some(Arc::new(Instant::now().into())), ..self }
    }

    /// The same, at one cost for each request. It declares twice that as its time limit.
    pub(super) fn slow(self, cost: Duration) -> Self {
        self.with_cost_and_limit(cost, cost * 2)
    }

    pub(super) fn with_cost_and_limit(self, cost: Duration, time_limit: Duration) -> Self {
        let mut limits = Limits::default();
        limits.response_timeout = Some(time_limit);
        Self { slow: Some((cost, limits)), ..self.queued() }
    }

    /// Declares a time limit, as the driver of a server does.
    pub(super) fn with_time_limit(self, time_limit: Duration) -> Self {
        Self { busy_until: None, ..self.with_cost_and_limit(Duration::ZERO, time_limit) }
    }

    pub(super) fn with_entry_cost(self, entry_cost: Duration) -> Self {
        Self { entry_cost, ..self }
    }

    /// Neither stores nor finds digests. So its replica publishes none and watches all shards, as releases up to 0.1.3 do.
    pub(super) fn without_digests(self) -> Self {
        Self { has_digests: false, ..self }
    }

    /// Finds changes only by reading once a second, as PostgreSQL does behind a pooler.
    pub(super) fn polling(self) -> Self {
        self.delayed(Delivery::Never, 1_000 * MS)
    }

    /// Reports changes only once in each `period`, as a bucket does.
    pub(super) fn ticking(self, period: Duration) -> Self {
        self.delayed(Delivery::AtTicks, period)
    }

    fn delayed(mut self, delivery: Delivery, wake_up: Duration) -> Self {
        self.capabilities.wake_up = wake_up;
        Self { delivery, ..self }
    }

    fn hides(&self, group: &str) -> bool {
        !self.has_digests && group.starts_with("holdings~")
    }

    /// A connection for one replica.
    pub(super) fn store(&self) -> SharedStore {
        Arc::new(DriverStore::on(self.clone()))
    }

    /// The counts since the last call.
    pub(super) fn take_counts(&self) -> Counts {
        std::mem::take(&mut self.counts.0.lock().unwrap())
    }

    pub(super) async fn occupy(&self, cost: Duration) {
        self.counts.add("request".into());
        if !self.latency.is_zero() {
            sleep(self.latency).await;
        }
        self.wait_in_line(self.slow.as_ref().map_or(cost, |(cost, _)| *cost)).await;
    }

    pub(super) async fn wait_in_line(&self, cost: Duration) {
        let Some(busy_until) = &self.busy_until else { return };
        let until = {
            let mut until = busy_until.lock().unwrap();
            *until = Instant::now().max(*until) + cost;
            *until
        };
        sleep_until(until).await;
    }
}

impl Driver for Metered {
    type Subscription = MeteredSubscription;

    fn address(&self) -> &str {
        self.driver.address()
    }

    fn limits(&self) -> Option<&Limits> {
        self.slow.as_ref().map(|(_, limits)| limits)
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn time(&self) -> Option<u64> {
        self.driver.time()
    }

    async fn get(&self, keys: &[Key]) -> Vec<Found> {
        keys.iter().for_each(|key| self.counts.entry("get", key.collection));
        self.occupy(MS).await;
        self.driver.get(keys).await
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        self.driver.attachment(key).await
    }

    /// Only grants are confirmed.
    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        for swap in swaps {
            self.counts
                .entry(if swap.write == Write::Extend { "extend" } else { "write" }, swap.key.collection);
        }
        self.occupy(swaps.iter().map(|swap| if swap.confirmed { 150 * MS } else { 5 * MS }).sum()).await;
        let expired =
            |swap: &Swap| Swap { ttl: swap.ttl.filter(|_| !self.hides(&swap.key.group)), ..swap.clone() };
        self.driver.compare_and_swap(&swaps.iter().map(expired).collect::<Vec<_>>()).await
    }

    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        self.counts.entry("list", collection);
        self.occupy(MS).await;
        let mut listed = self.driver.list(collection, selection).await?;
        listed.retain(|(key, _)| !self.hides(&key.group));
        if !self.entry_cost.is_zero() {
            self.wait_in_line(self.entry_cost * listed.len() as u32).await;
        }
        Ok(listed)
    }

    fn can_wake(&self) -> bool {
        self.can_wake
    }

    async fn head(&self, group: &str, nodes: usize) -> Result<Head, DriverError> {
        self.counts.entry("list", Collection::Candidate);
        self.occupy(MS).await;
        self.driver.head(group, nodes).await
    }

    async fn delete_and_wake(&self, leavers: &[(Key, usize)]) -> Result<(), DriverError> {
        leavers.iter().for_each(|(key, _)| self.counts.entry("write", key.collection));
        self.occupy(5 * MS * leavers.len() as u32).await;
        self.driver.delete_and_wake(leavers).await
    }

    async fn subscribe(&self) -> Result<MeteredSubscription, DriverError> {
        let events =
            if self.delivery == Delivery::Never { None } else { Some(self.driver.subscribe().await?) };
        let period = self.capabilities.wake_up;
        let ticks =
            (self.delivery == Delivery::AtTicks).then(|| Ticks { period, last: Instant::now(), held: None });
        Ok(MeteredSubscription { events, ticks, counts: self.counts.clone(), is_checked: false })
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        self.driver.diagnose().await
    }
}

/// Holds events back until the next tick.
struct Ticks {
    period: Duration,
    last: Instant,
    /// Kept here, because the wait may be cancelled.
    held: Option<Event>,
}

impl Ticks {
    async fn next(&mut self, events: &mut MemorySubscription) -> Result<Event, DriverError> {
        if self.held.is_none() {
            self.held = Some(events.next().await?);
            // The events that have queued up before a tick all arrive with it.
            while self.last + 20 * MS < Instant::now() {
                self.last += self.period;
            }
        }
        sleep_until(self.last).await;
        Ok(self.held.take().unwrap())
    }
}

pub(super) struct MeteredSubscription {
    events: Option<MemorySubscription>,
    ticks: Option<Ticks>,
    counts: Counter,
    is_checked: bool,
}

impl Subscription for MeteredSubscription {
    async fn update(&mut self, add: &[Topic], remove: &[Topic]) -> Result<(), DriverError> {
        add.iter().for_each(|_| self.counts.add("subscribe".into()));
        let Some(events) = &mut self.events else { return Ok(()) };
        events.update(add, remove).await
    }

    async fn next(&mut self) -> Result<Event, DriverError> {
        let event = match &mut self.events {
            Some(events) => match &mut self.ticks {
                Some(ticks) => ticks.next(events).await?,
                None => events.next().await?,
            },
            None if std::mem::take(&mut self.is_checked) => Event::Missed,
            None => std::future::pending().await,
        };
        if let Event::Changed(key, _) = &event {
            self.counts.entry("hear", key.collection);
        }
        Ok(event)
    }

    async fn check(&mut self) -> Result<(), DriverError> {
        self.is_checked = true;
        Ok(())
    }
}
