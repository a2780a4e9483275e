//! A driver for stores that cannot expire entries. Each process decides expiry from the writes that it
//! observes.
//!
//! ```text
//! ObservedDriver   reads a document, compares, and writes it if its revision is unchanged
//! ├─ observations  since when each document is unchanged; it expires after a whole ttl without a change
//! └─ subscription  records each change as an observation, and passes on only those with a new value
//! ```
//!
//! A process that tries only once goes by the lease's age on the server's clock. If the last renewal is less
//! than a ttl old, it is refused at once. If it is older, the process watches the lease for at most one ttl,
//! and gets it unless it is renewed. If it is older than the ttl and the allowed clock skew together, the
//! process gets the lease at once.

mod observations;
mod subscription;

pub use subscription::ObservedSubscription;

use super::{
    Attachment, Collection, Condition, Connect, Content, Document, Documents, Driver, DriverError, Entry,
    Found, Key, Listed, Liveness, Pages, Selection, Swap, Swapped, Version, Write,
    link::{Limits, is_renewal},
    renewal_patience,
};
use crate::{AttemptId, BootClock, Capabilities, Clock, Finding, StoreErrorKind};
use futures_util::{StreamExt, stream};
use observations::Observations;
use std::{fmt, sync::Arc, time::Duration};
use tokio::time::Instant;

/// How many requests of one batch are in flight at once.
const MAX_IN_FLIGHT: usize = 64;
/// The maximum number of attempts per swap. A swap is retried when another client wrote first, so some client
/// always makes progress.
const MAX_ATTEMPTS: usize = 64;

/// A [`Driver`] on top of [`Documents`], in which each process decides for itself when an entry has expired.
///
/// Each document stores its ttl. The entry expires once this process has seen no write to it for a whole ttl,
/// measured on the local monotonic clock. This needs no synchronized clocks, but the countdown starts only
/// when the process sees a write. If it sees a renewal 4 s late, the lease expires 4 s late.
///
/// There is one exception, so that a new process need not wait a whole ttl for a holder that is long gone.
/// When a process first sees a document, it computes the document's age from the store's clock, subtracts the
/// [clock skew](Documents::clock_skew), and counts the rest as already elapsed. With a ttl of 60 s and a skew
/// of 30 s, a document that is 70 s old has 20 s left.
pub struct ObservedDriver<D> {
    shared: Arc<Shared<D>>,
}

/// The state that requests and subscriptions share.
struct Shared<D> {
    documents: D,
    observations: Observations,
}

/// A document and its entry, expired or not.
struct DocumentEntry {
    document: Document,
    entry: Entry,
}

impl DocumentEntry {
    fn new(document: Document, liveness: Liveness) -> Self {
        let version = document.content.version.clone();
        let value = document.content.value.clone();
        Self { document, entry: Entry { version, value, liveness, session: None } }
    }

    /// Returns the entry, unless it counts as absent because it expired and is not permanent.
    fn visible_entry(&self, key: &Key) -> Option<&Entry> {
        let is_visible = key.collection.is_permanent() || self.entry.liveness.is_live();
        if is_visible { Some(&self.entry) } else { None }
    }

    /// Returns whether the document has `content`. The encodings are compared, as storing rounds the ttl.
    fn has_content(&self, content: &Content) -> bool {
        content.to_json() == self.document.content.to_json()
    }
}

/// What a swap remembers between its attempts to write.
struct Attempts {
    /// The version that a [`Write::Put`] gives the entry. It is the same in every attempt.
    new_version: Version,
    /// Whether a write has been attempted.
    write_attempted: bool,
    /// The error of a write that may have taken effect. Only one such write is retried.
    unknown_error: Option<DriverError>,
    /// The content that was sent last.
    last_content: Option<Content>,
}

impl Attempts {
    fn new() -> Self {
        let new_version = Version::from(AttemptId::random().to_hex());
        Self { new_version, write_attempted: false, unknown_error: None, last_content: None }
    }

    /// Returns whether `current` shows that an earlier attempt has succeeded, whatever its answer was.
    fn have_written(&self, current: &DocumentEntry) -> bool {
        let has_new_version = self.write_attempted && current.entry.version == self.new_version;
        // An extension keeps the version, so it is recognized by its content.
        has_new_version || self.last_content.as_ref().is_some_and(|sent| current.has_content(sent))
    }

    /// Converts the failure of a read into the failure of the swap.
    ///
    /// Once a write was tried, the outcome is unknown even if that write was refused, because the store's
    /// client may have sent it twice. But if the document is damaged, nothing of that write is left.
    fn read_error(&self, error: DriverError) -> DriverError {
        let is_damaged = matches!(error.kind(), StoreErrorKind::Corrupt { .. });
        error.with_unknown(self.write_attempted && !is_damaged)
    }
}

/// The expected state of a document that has not been read.
enum Guess {
    /// There is no basis for a guess, so the document must be read.
    Unknown,
    Absent,
    Present(DocumentEntry),
}

impl<D: Documents> Shared<D> {
    /// Records that a document was seen, and derives its entry. A live message is also cached.
    fn observe(&self, key: &Key, document: Document) -> DocumentEntry {
        let time = self.documents.time();
        let liveness = self.observations.liveness(key, &document, time, || self.documents.renewed(&document));
        // With a name for each order, sweeps and refused callers never see most documents again.
        if time.is_some() {
            self.observations.forget_long_expired();
        }
        // A message never changes, so caching it saves a read when it is removed.
        if key.collection == Collection::Message && liveness.is_live() {
            self.observations.cache_document(key, document.clone());
        }
        DocumentEntry::new(document, liveness)
    }

    /// Observes a document that a watch has reported, unless this process has extended it since. The old
    /// revision would evict the written document, and cost the next renewal a round trip. After a restore, the
    /// next read observes it.
    fn observe_change(&self, key: &Key, document: Document) -> DocumentEntry {
        let Content { version, writes, ttl, .. } = &document.content;
        let is_overtaken = self
            .observations
            .cached_document(key)
            .is_some_and(|cached| cached.content.version == *version && cached.content.writes > *writes);
        match *ttl {
            Some(ttl) if is_overtaken => DocumentEntry::new(document, Liveness::Live(ttl)),
            _ => self.observe(key, document),
        }
    }

    /// Reads and observes a document, even an expired one. If it is absent, its observations are forgotten.
    async fn read(&self, key: &Key) -> Result<Option<DocumentEntry>, DriverError> {
        let cached_revision = || self.observations.cached_document(key).map(|cached| cached.revision);
        let cached_before = cached_revision();
        let read = self.documents.read(key).await.map_err(|error| error.with_unknown(false))?;
        let Some(document) = read else {
            self.observations.forget(key);
            return Ok(None);
        };
        // A write of this process has overtaken the read. Observing the old revision would evict the written
        // document, and cost the next renewal a round trip.
        let is_overtaken = cached_before.as_ref() == Some(&document.revision)
            && cached_revision().is_some_and(|cached| cached != document.revision);
        if is_overtaken && let Some(ttl) = document.content.ttl {
            return Ok(Some(DocumentEntry::new(document, Liveness::Live(ttl))));
        }
        Ok(Some(self.observe(key, document)))
    }

    /// Reads an entry as callers of the driver see it.
    async fn find(&self, key: &Key) -> Found {
        Ok(self.read(key).await?.and_then(|read| read.visible_entry(key).cloned()))
    }

    /// Removes expired documents, and ignores failures. Any process may do this: a document that was written
    /// again meanwhile stays, because its revision has changed.
    async fn remove_expired(&self, expired: &[(Key, Document)]) {
        let mut removals = Vec::with_capacity(expired.len());
        for (key, document) in expired {
            removals.push(async move {
                let removal = self.documents.remove(key, document).await;
                if removal.is_ok_and(|is_removed| is_removed) {
                    self.observations.forget(key);
                }
            });
        }
        stream::iter(removals).buffer_unordered(MAX_IN_FLIGHT).collect::<()>().await;
    }

    /// Returns the next position in the order of creation, for [`Content::place`]. Two concurrent calls may
    /// get the same one.
    async fn next_position(&self, key: &Key) -> Result<u64, DriverError> {
        match (key.collection, self.documents.time()) {
            // The order of messages matters only if the same process sent them.
            (Collection::Message, Some(now)) => return Ok(self.observations.next_position(now)),
            // These entries go behind the last one of their group, which is listed below.
            (Collection::Candidate | Collection::Message, _) => {}
            // The order does not matter in the other collections.
            _ => return Ok(0),
        }
        let documents = self.documents.list(key.collection, Selection::Group(&key.group)).await;
        let documents = documents.map_err(|error| error.with_unknown(false))?;
        let positions =
            documents.iter().filter_map(|(_, document)| Some(document.as_ref().ok()?.content.place));
        Ok(positions.max().map_or(0, |last| last.saturating_add(1)))
    }

    /// Implements a compare-and-swap as a read and a conditional write, and retries if another client writes
    /// in between.
    async fn swap(&self, swap: &Swap) -> Result<Swapped, DriverError> {
        let key = &swap.key;
        let mut attempts = Attempts::new();
        let mut guess = self.guess_document(swap);

        for _ in 0..MAX_ATTEMPTS {
            // The guess serves only the first iteration.
            let is_guessed = !matches!(guess, Guess::Unknown);
            let read = match std::mem::replace(&mut guess, Guess::Unknown) {
                Guess::Present(cached) => Some(cached),
                Guess::Absent => None,
                Guess::Unknown => self.read(key).await.map_err(|error| attempts.read_error(error))?,
            };
            let entry = read.as_ref().and_then(|observed| observed.visible_entry(key));
            // A guess may be outdated, so read the document before reporting a conflict.
            if is_guessed && !swap.condition.holds(entry) {
                continue;
            }

            if let Some(current) = &read
                && attempts.have_written(current)
            {
                self.observations.cache_document(key, current.document.clone());
                return Ok(Swapped::Done(current.entry.version.clone()));
            }
            // Stop if the current entry already decides the outcome, as when the condition does not hold.
            if let Some(result) = swap.settle(&attempts.new_version, entry, attempts.unknown_error.as_ref()) {
                return result;
            }
            // A new message has a unique name, so its write can only have conflicted with a duplicate of
            // itself. Writing it again could deliver it twice.
            if attempts.write_attempted && swap.sends_message() && swap.condition == Condition::Absent {
                return Ok(Swapped::Conflict(None));
            }

            let visible = if entry.is_some() { read.as_ref() } else { None };
            let sent_at = Instant::now();
            match self.try_write(swap, read.as_ref(), visible, &mut attempts).await {
                Ok(true) => {
                    let version = match visible {
                        Some(visible) if swap.write == Write::Extend => visible.entry.version.clone(),
                        _ => attempts.new_version,
                    };
                    return Ok(Swapped::Done(version));
                }
                Ok(false) if self.is_superseded(swap, read.as_ref(), sent_at) => {
                    return Err(DriverError::unknown(StoreErrorKind::TimedOut(sent_at.elapsed())));
                }
                // The document has changed, so read it again.
                Ok(false) => {}
                // The first unknown outcome is retried: the next read may show that the write took effect.
                Err(error) if error.is_unknown() && attempts.unknown_error.is_none() => {
                    attempts.unknown_error = Some(error);
                }
                Err(error) => return Err(error.with_unknown(attempts.unknown_error.is_some())),
            }
            attempts.write_attempted = true;
        }
        // Other writers kept winning. Report the contention as `Locked`, which callers retry soon.
        let error = DriverError::from(StoreErrorKind::Locked(Duration::ZERO));
        Err(error.with_unknown(attempts.unknown_error.is_some()))
    }

    /// Returns whether a slow renewal has lost against another write of this process, such as the holder's
    /// previous attempt. Such a renewal is not retried. A retry could in turn make the holder's next attempt
    /// fail, and that attempt is worth more: it began later, so it extends the holder's deadline further.
    fn is_superseded(&self, swap: &Swap, read: Option<&DocumentEntry>, sent_at: Instant) -> bool {
        let is_slow = swap.ttl.is_some_and(|ttl| sent_at.elapsed() > renewal_patience(ttl));
        let has_other_revision = |cached_document: Document| {
            read.is_some_and(|read| read.document.revision != cached_document.revision)
        };
        is_renewal()
            && is_slow
            && self.observations.cached_document(&swap.key).is_some_and(has_other_revision)
    }

    /// Guesses the current state of a document, to save a read before each renewal. The conditional write
    /// detects a wrong guess.
    ///
    /// The guess is what this process last wrote, or a message that it has read. A new message has a random
    /// name, so it is guessed to be absent.
    fn guess_document(&self, swap: &Swap) -> Guess {
        if swap.key.collection == Collection::Message && swap.condition == Condition::Absent {
            return Guess::Absent;
        }
        match self.observations.cached_document(&swap.key) {
            Some(document) => Guess::Present(self.observe(&swap.key, document)),
            None => Guess::Unknown,
        }
    }

    /// Applies `swap`, unless the document was written since it was read. Returns whether it was applied.
    /// `read` is the stored document, expired or not. `visible` is the same, or `None` if its entry counts as
    /// absent.
    ///
    /// The content that is sent is recorded in `attempts`, so that a later read can be compared with it.
    async fn try_write(
        &self,
        swap: &Swap,
        read: Option<&DocumentEntry>,
        visible: Option<&DocumentEntry>,
        attempts: &mut Attempts,
    ) -> Result<bool, DriverError> {
        let key = &swap.key;
        let before = visible.map(|visible| &visible.document.content);
        let (value, version, writes) = match (&swap.write, before) {
            (Write::Delete, _) => {
                let Some(read) = read else { return Ok(true) };
                let removed = self.documents.remove(key, &read.document).await?;
                if removed {
                    self.observations.forget(key);
                }
                return Ok(removed);
            }
            (Write::Extend, None) => return Ok(false),
            (Write::Extend, Some(before)) => {
                (before.value.clone(), before.version.clone(), before.writes + 1)
            }
            (Write::Put(value), _) => (value.clone(), attempts.new_version.clone(), 0),
        };

        let attachment = match &swap.attachment {
            Attachment::Keep => before.and_then(|before| before.attachment.clone()),
            Attachment::Put(bytes) => Some(bytes.clone()),
            Attachment::Delete => None,
        };
        let place = match before {
            Some(before) => before.place,
            None => self.next_position(key).await?,
        };

        let written = self.documents.time();
        let content = Content { value, version, ttl: swap.ttl, writes, written, place, attachment };
        attempts.last_content = Some(content.clone());
        let revision = read.map(|read| &read.document.revision);
        let Some(revision) = self.documents.write(key, &content, revision).await? else { return Ok(false) };
        self.observations.on_written(key, Document { revision, content });
        Ok(true)
    }
}

impl<D: Documents> ObservedDriver<D> {
    /// Creates a driver on these documents.
    #[must_use]
    pub fn on(documents: D) -> Self {
        Self::with_clock(documents, Arc::new(BootClock))
    }

    /// Creates a driver that judges time by this clock, which tests can control.
    #[must_use]
    pub fn with_clock(documents: D, clock: Arc<dyn Clock>) -> Self {
        let observations = Observations::new(clock, documents.clock_skew());
        Self { shared: Arc::new(Shared { documents, observations }) }
    }

    /// Returns the documents that hold the entries.
    #[must_use]
    pub fn documents(&self) -> &D {
        &self.shared.documents
    }
}

impl<D: fmt::Debug> fmt::Debug for ObservedDriver<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shared.documents.fmt(f)
    }
}

impl<D: Documents> Driver for ObservedDriver<D> {
    type Subscription = ObservedSubscription<D>;

    fn address(&self) -> &str {
        self.shared.documents.address()
    }

    fn name(&self, key: &Key) -> String {
        self.shared.documents.name(key)
    }

    fn limits(&self) -> Option<&Limits> {
        self.shared.documents.limits()
    }

    async fn is_overdue(&self, key: &Key) -> bool {
        self.shared.observations.is_overdue(key)
    }

    fn capabilities(&self) -> &Capabilities {
        self.shared.documents.capabilities()
    }

    fn time(&self) -> Option<u64> {
        self.shared.documents.time()
    }

    async fn get(&self, keys: &[Key]) -> Vec<Found> {
        let reads: Vec<_> = keys.iter().map(|key| self.shared.find(key)).collect();
        stream::iter(reads).buffered(MAX_IN_FLIGHT).collect().await
    }

    fn max_skew(&self) -> Duration {
        self.shared.documents.clock_skew()
    }

    async fn used_until(&self, keys: &[Key]) -> Result<Vec<Option<u64>>, DriverError> {
        let reads: Vec<_> = keys.iter().map(|key| self.shared.read(key)).collect();
        let reads: Vec<_> = stream::iter(reads).buffered(MAX_IN_FLIGHT).collect().await;
        reads.into_iter().map(|read| Ok(read?.and_then(|read| read.document.content.written))).collect()
    }

    async fn attachment(&self, key: &Key) -> Result<Option<Arc<[u8]>>, DriverError> {
        let read = self.shared.read(key).await?;
        Ok(read
            .filter(|read| read.visible_entry(key).is_some())
            .and_then(|read| read.document.content.attachment))
    }

    async fn compare_and_swap(&self, swaps: &[Swap]) -> Vec<Result<Swapped, DriverError>> {
        let requests: Vec<_> = swaps.iter().map(|swap| self.shared.swap(swap)).collect();
        stream::iter(requests).buffered(MAX_IN_FLIGHT).collect().await
    }

    /// Lists the entries. Unless the collection is permanent, this also removes the expired ones from the
    /// store.
    async fn list(&self, collection: Collection, selection: Selection<'_>) -> Result<Listed, DriverError> {
        let documents = self.shared.documents.list(collection, selection).await;
        let documents = documents.map_err(|error| error.with_unknown(false))?;
        let keys = documents.iter().map(|(key, _)| key.clone()).collect();
        self.shared.observations.forget_unlisted(collection, selection, &keys);

        let mut listed = Vec::new();
        let mut expired = Vec::new();
        for (key, document) in documents {
            let document = match document {
                Ok(document) => document,
                Err(error) => {
                    // An unreadable document has no known position, so it sorts first.
                    listed.push((0, (key, Err(error))));
                    continue;
                }
            };
            let observed = self.shared.observe(&key, document);
            if observed.visible_entry(&key).is_some() {
                listed.push((observed.document.content.place, (key, Ok(observed.entry))));
            } else {
                expired.push((key, observed.document));
            }
        }

        self.shared.remove_expired(&expired).await;

        // Sort by order of creation, and break ties by key.
        listed.sort_by(|(a_place, (a, _)), (b_place, (b, _))| (a_place, a).cmp(&(b_place, b)));
        Ok(listed.into_iter().map(|(_, listed)| listed).collect())
    }

    fn pages<'a>(&'a self, collection: Collection, prefix: &'a str) -> Pages<'a> {
        let observe = |(key, document): (Key, Result<Document, DriverError>)| {
            let entry = document.map(|document| self.shared.observe(&key, document).entry);
            (key, entry)
        };
        let pages = self.shared.documents.pages(collection, prefix);
        pages.map(move |page| Ok(page?.into_iter().map(observe).collect())).boxed()
    }

    async fn purge(&self, prefix: &str, before: u64) -> Result<(), DriverError> {
        self.shared.documents.purge(prefix, before).await
    }

    async fn subscribe(&self) -> Result<ObservedSubscription<D>, DriverError> {
        // Listing removes expired entries, so this cleans up the messages to replicas that are gone.
        self.list(Collection::Message, Selection::Prefix("")).await?;
        Ok(ObservedSubscription::new(self.shared.clone(), self.shared.documents.changes().await?))
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, DriverError> {
        self.shared.documents.diagnose().await
    }
}

impl<D: Documents + Connect> Connect for ObservedDriver<D> {
    type Config = D::Config;

    const KIND: &'static str = D::KIND;

    fn parse(address: &str) -> Result<Self::Config, StoreErrorKind> {
        D::parse(address)
    }

    fn shown(config: &Self::Config) -> String {
        D::shown(config)
    }

    async fn connect(config: &Self::Config) -> Result<Self, DriverError> {
        super::layout::check_layout(Self::on(D::connect(config).await?)).await
    }
}
