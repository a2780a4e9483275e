//! The contract of a store, on documents in memory whose expiry the clients decide.

use leasehold_core::{
    Acquire, AcquireRequest, AttemptId, BoxFuture, Capabilities, Clock, DriverStore, Durability, Finding,
    LeaseName, LeaseStore, ManualClock, Moment, Reach, Renew, Renewal, StoreErrorKind,
    driver::{
        Change, Changes, Collection, Condition, Content, Document, Documents, Driver, DriverError, Key,
        ListedDocuments, ObservedDriver, Revision, Selection, Swap, Swapped, Topic,
    },
};
use leasehold_testkit::conformance::{Observing, Subject, won};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

type Store = DriverStore<ObservedDriver<Shelf>>;

/// Documents, and the clock of their server.
#[derive(Debug, Clone)]
struct Shelf {
    documents: Arc<Mutex<BTreeMap<Key, Document>>>,
    clock: ManualClock,
    skew: Duration,
    capabilities: Arc<Capabilities>,
    /// Whether another client reads and removes a document before its writer gets the answer.
    is_read_at_once: Arc<AtomicBool>,
    /// The same for the next write only. Its writer is then told that its repeated request was refused.
    is_read_and_refused: Arc<AtomicBool>,
    /// Whether the answer to a read takes a further poll.
    are_reads_slow: Arc<AtomicBool>,
    reads: Arc<AtomicUsize>,
    /// What a watch reports next.
    next_change: Arc<Mutex<Option<Change>>>,
}

impl Shelf {
    fn by(clock: &ManualClock) -> Self {
        let mut capabilities = Capabilities::new("shelf", Reach::Network, Durability::Process);
        capabilities.wake_up = Duration::from_millis(20);
        let skew = Duration::from_secs(30);
        let (documents, is_read_at_once, is_read_and_refused) = Default::default();
        Self {
            documents,
            clock: clock.clone(),
            skew,
            capabilities: Arc::new(capabilities),
            is_read_at_once,
            is_read_and_refused,
            are_reads_slow: Arc::default(),
            reads: Arc::default(),
            next_change: Arc::default(),
        }
    }

    /// Another process that uses it.
    fn visitor(&self, clock: &ManualClock) -> Store {
        DriverStore::on(ObservedDriver::with_clock(self.clone(), Arc::new(clock.clone())))
    }
}

impl Documents for Shelf {
    type Changes = Polling;

    fn address(&self) -> &str {
        "shelf:"
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn time(&self) -> Option<u64> {
        let since_1970 = Duration::from_hours(24 * 365 * 57) + self.clock.now().since(Moment::ORIGIN);
        Some(since_1970.as_millis().try_into().unwrap())
    }

    fn clock_skew(&self) -> Duration {
        self.skew
    }

    async fn read(&self, key: &Key) -> Result<Option<Document>, DriverError> {
        let document = self.documents.lock().unwrap().get(key).cloned();
        self.reads.fetch_add(1, Ordering::Relaxed);
        if self.are_reads_slow.load(Ordering::Relaxed) {
            tokio::task::yield_now().await;
        }
        if document.as_ref().is_some_and(|document| document.content.value.is_empty()) {
            return Err(DriverError::corrupt(key.to_string(), "it is empty"));
        }
        Ok(document)
    }

    async fn write(
        &self,
        key: &Key,
        content: &Content,
        revision: Option<&Revision>,
    ) -> Result<Option<Revision>, DriverError> {
        let mut documents = self.documents.lock().unwrap();
        if documents.get(key).map(|document| &document.revision) != revision {
            return Ok(None);
        }
        if self.is_read_and_refused.swap(false, Ordering::Relaxed) {
            return Ok(None);
        }
        if self.is_read_at_once.load(Ordering::Relaxed) {
            documents.remove(key);
            return Err(DriverError::unknown(StoreErrorKind::Unreachable));
        }
        // As in a bucket, two documents with the same content have the same revision.
        let json = content.to_json();
        let revision: Revision = String::from_utf8(json.clone()).unwrap().into();
        let content = Content::from_json(&json).unwrap();
        documents.insert(key.clone(), Document { revision: revision.clone(), content });
        Ok(Some(revision))
    }

    async fn remove(&self, key: &Key, document: &Document) -> Result<bool, DriverError> {
        let mut documents = self.documents.lock().unwrap();
        let is_so = documents.get(key).is_some_and(|present| present.revision == document.revision);
        if is_so {
            documents.remove(key);
        }
        Ok(is_so)
    }

    async fn list(
        &self,
        collection: Collection,
        selection: Selection<'_>,
    ) -> Result<ListedDocuments, DriverError> {
        let keys: Vec<_> = self.documents.lock().unwrap().keys().cloned().collect();
        let mut listed = Vec::new();
        for key in keys.into_iter().filter(|key| key.collection == collection && selection.covers(&key.group))
        {
            let read = self.read(&key).await;
            listed.extend(read.transpose().map(|read| (key, read)));
        }
        Ok(listed)
    }

    async fn changes(&self) -> Result<Polling, DriverError> {
        Ok(Polling(tokio::time::interval(self.capabilities.wake_up), self.next_change.clone()))
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        Ok(Vec::new())
    }
}

#[derive(Debug)]
struct Polling(tokio::time::Interval, Arc<Mutex<Option<Change>>>);

impl Changes for Polling {
    async fn update(&mut self, _add: &[Topic], _remove: &[Topic]) -> Result<(), DriverError> {
        Ok(())
    }

    async fn next(&mut self) -> Result<Change, DriverError> {
        self.0.tick().await;
        Ok(self.1.lock().unwrap().take().unwrap_or(Change::Missed))
    }
}

/// A clock, a shelf by it, and a first process.
fn scene() -> (ManualClock, Shelf, Store) {
    let clock = ManualClock::default();
    let shelf = Shelf::by(&clock);
    let first = shelf.visitor(&clock);
    (clock, shelf, first)
}

mod cache {
    use super::*;
    use futures_util::FutureExt;
    use leasehold_core::driver::Subscription;
    use leasehold_testkit::steps::{keep, win};

    /// Returns the document of the only lease, as a watch reports it.
    fn lease_as_change(shelf: &Shelf) -> Change {
        let documents = shelf.documents.lock().unwrap();
        let (key, document) = documents.iter().find(|(key, _)| key.collection == Collection::Lease).unwrap();
        Change::Written(key.clone(), document.clone())
    }

    async fn report(shelf: &Shelf, store: &Store, change: Change) {
        *shelf.next_change.lock().unwrap() = Some(change);
        store.driver().subscribe().await.unwrap().next().await.unwrap();
    }

    #[tokio::test]
    async fn a_watch_that_a_renewal_overtakes_costs_the_next_renewal_no_read() {
        let (_, shelf, store) = scene();
        let claim = win(&store, "l").await.claim;
        let late_change = lease_as_change(&shelf);
        keep(&store, &claim).await;
        report(&shelf, &store, late_change).await;

        shelf.reads.store(0, Ordering::Relaxed);
        keep(&store, &claim).await;
        assert_eq!(shelf.reads.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn a_lease_that_a_restore_takes_back_to_an_earlier_renewal_expires() {
        let (clock, shelf, store) = scene();
        let claim = win(&store, "l").await.claim;
        let backup = shelf.documents.lock().unwrap().clone();
        keep(&store, &claim).await;
        *shelf.documents.lock().unwrap() = backup;
        report(&shelf, &store, lease_as_change(&shelf)).await;

        assert_eq!(store.inspect(&claim.name).await.unwrap().claim(), Some(&claim));
        clock.advance(Duration::from_hours(1));
        assert!(win(&store, "l").await.claim.fence > claim.fence);
    }

    #[tokio::test]
    async fn a_read_that_a_renewal_overtakes_costs_the_next_renewal_no_read() {
        let (_, shelf, store) = scene();
        let claim = win(&store, "l").await.claim;
        shelf.are_reads_slow.store(true, Ordering::Relaxed);
        let mut late_read = store.inspect(&claim.name);
        assert!(late_read.as_mut().now_or_never().is_none());
        keep(&store, &claim).await;
        assert_eq!(late_read.await.unwrap().claim(), Some(&claim));

        shelf.reads.store(0, Ordering::Relaxed);
        keep(&store, &claim).await;
        assert_eq!(shelf.reads.load(Ordering::Relaxed), 0);
    }
}

mod conformance {
    use super::*;

    #[test]
    fn every_case_holds() {
        leasehold_testkit::conformance::run_all(|_| fresh());
    }

    async fn fresh() -> Subject {
        let (clock, shelf, one) = scene();
        let other = shelf.visitor(&clock);
        let time = Observing::by(clock, [one.clone(), other.clone()]);
        Subject::new(Arc::new(one), Arc::new(other), time).damaged_by(move |name| damage(&shelf, &name))
    }

    fn damage(shelf: &Shelf, name: &LeaseName) -> BoxFuture<'static, ()> {
        let mut documents = shelf.documents.lock().unwrap();
        let document = documents.get_mut(&Key::lease(name)).unwrap();
        (document.content.value, document.revision) = ("".into(), "damaged".into());
        Box::pin(std::future::ready(()))
    }
}

mod time {
    use super::*;
    use leasehold_testkit::steps::request;

    const TTL: Duration = Duration::from_secs(10);

    async fn ask(store: &Store, by: &str) -> Acquire {
        store.acquire(&AcquireRequest { ttl: TTL, ..request("feed", by) }).await
    }

    #[tokio::test]
    async fn whoever_watched_a_lease_takes_it_when_it_was_not_renewed_for_its_ttl() {
        let (clock, shelf, holder) = scene();
        let candidate = shelf.visitor(&clock);
        let claim = won(ask(&holder, "a").await).claim;
        assert!(matches!(ask(&candidate, "b").await, Acquire::Held(held) if held.remaining == TTL));
        clock.advance(TTL / 2);
        assert!(matches!(ask(&candidate, "b").await, Acquire::Held(held) if held.remaining == TTL / 2));
        let renewed = holder.renew(&[Renewal { claim: claim.clone(), ttl: TTL }]).await;
        assert!(matches!(renewed[..], [Renew::Renewed { .. }]), "{renewed:?}");
        assert!(matches!(ask(&candidate, "b").await, Acquire::Held(held) if held.remaining == TTL));
        clock.advance(TTL);
        assert!(won(ask(&candidate, "b").await).claim.fence > claim.fence, "I2");
    }

    /// A process cannot know when the lease was last renewed, only that it was not renewed since its first read.
    #[tokio::test]
    async fn whoever_comes_later_waits_for_the_whole_ttl() {
        let (clock, shelf, holder) = scene();
        let claim = won(ask(&holder, "a").await).claim;
        clock.advance(TTL);
        let candidate = shelf.visitor(&clock);
        assert!(matches!(ask(&candidate, "b").await, Acquire::Held(held) if held.remaining == TTL));
        assert!(candidate.is_overdue(&claim.name).await);
        clock.advance(TTL);
        assert!(won(ask(&candidate, "b").await).claim.fence > claim.fence, "I2");
    }

    /// A command that starts every minute reads once and exits, so it would never get the lease of a killed holder.
    #[tokio::test]
    async fn whoever_comes_long_after_the_end_takes_the_lease_at_once() {
        let (clock, shelf, holder) = scene();
        let claim = won(ask(&holder, "a").await).claim;
        clock.advance(TTL + Duration::from_secs(31));
        let command = shelf.visitor(&clock);
        assert!(won(ask(&command, "b").await).claim.fence > claim.fence, "I2");
    }

    /// Sweeps and refused callers would otherwise fill the memory with each lease that they have seen held.
    #[tokio::test]
    async fn whoever_keeps_reading_forgets_a_lease_that_others_have_removed() {
        let (clock, shelf, holder) = scene();
        let name = won(ask(&holder, "a").await).claim.name;
        clock.advance(TTL);
        let rival = shelf.visitor(&clock);
        assert!(matches!(ask(&rival, "b").await, Acquire::Held(_)));
        // This shows that the process remembers the lease.
        assert!(rival.is_overdue(&name).await);

        shelf.documents.lock().unwrap().clear();
        clock.advance(Duration::from_mins(5));
        won(holder.acquire(&request("other", "a")).await);
        assert!(matches!(rival.acquire(&request("other", "b")).await, Acquire::Held(_)));
        assert!(!rival.is_overdue(&name).await);
    }

    /// Each host of the service may have its own clock, and report the time by it.
    #[tokio::test]
    async fn where_clocks_may_be_far_apart_the_end_must_be_as_long_ago() {
        let (clock, mut shelf, holder) = scene();
        shelf.skew = Duration::from_mins(5);
        let _ = won(ask(&holder, "a").await);
        clock.advance(TTL + shelf.skew - Duration::from_secs(1));
        assert!(matches!(ask(&shelf.visitor(&clock), "b").await, Acquire::Held(_)));
        clock.advance(Duration::from_secs(1));
        let _ = won(ask(&shelf.visitor(&clock), "b").await);
    }

    /// After its first read, a process relies only on its own observations, however the store's clock is set.
    #[tokio::test]
    async fn a_clock_that_leaps_ahead_ends_no_lease_that_is_watched() {
        let (clock, shelf, holder) = scene();
        let own = ManualClock::starting_at(Moment::from_nanos(77));
        let candidate = shelf.visitor(&own);
        let _ = won(ask(&holder, "a").await);
        assert!(matches!(ask(&candidate, "b").await, Acquire::Held(_)));
        clock.advance(Duration::from_hours(5));
        own.advance(TTL - Duration::from_millis(1));
        assert!(matches!(ask(&candidate, "b").await, Acquire::Held(_)));
        own.advance(Duration::from_millis(1));
        let _ = won(ask(&candidate, "b").await);
    }
}

mod messages {
    use super::*;

    const MINUTE: Option<Duration> = Some(Duration::from_secs(60));

    fn key() -> Key {
        Key::new(Collection::Message, "b", &AttemptId::random().to_hex())
    }

    async fn change(store: &Store, swap: Swap) -> Result<Swapped, DriverError> {
        store.driver().compare_and_swap(&[swap]).await.remove(0)
    }

    #[tokio::test]
    async fn one_that_may_have_been_read_is_not_sent_again() {
        let (_, shelf, sender) = scene();
        shelf.is_read_at_once.store(true, Ordering::Relaxed);
        let sent = change(&sender, Swap::put(key(), Condition::Absent, "hello", MINUTE)).await;
        assert!(sent.is_err_and(|error| error.is_unknown()));
        assert!(shelf.documents.lock().unwrap().is_empty());
    }

    #[tokio::test]
    async fn one_whose_repetition_was_refused_is_not_sent_again() {
        let (_, shelf, sender) = scene();
        shelf.is_read_and_refused.store(true, Ordering::Relaxed);
        change(&sender, Swap::put(key(), Condition::Absent, "hello", MINUTE)).await.unwrap();
        assert!(shelf.documents.lock().unwrap().is_empty());
    }

    #[tokio::test]
    async fn one_that_two_have_seen_is_taken_by_one_of_them() {
        let (clock, shelf, first) = scene();
        let readers = [first, shelf.visitor(&clock)];
        change(&readers[0], Swap::put(key(), Condition::Absent, "hello", MINUTE)).await.unwrap();
        let mut taking = Vec::new();
        for reader in &readers {
            let (key, entry) =
                reader.driver().list(Collection::Message, Selection::Group("b")).await.unwrap().remove(0);
            let condition = Condition::Unchanged { version: entry.unwrap().version, live: true };
            taking.push((reader, Swap::delete(key, condition)));
        }
        let mut taken = 0;
        for (reader, swap) in taking {
            taken += i32::from(matches!(change(reader, swap).await, Ok(Swapped::Done(_))));
        }
        assert_eq!(taken, 1);
    }
}
