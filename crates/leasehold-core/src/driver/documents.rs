//! The trait for stores that keep documents but cannot expire them, such as a bucket.
//!
//! A *document* holds one entry of a driver. Its *revision* comes from the store, and changes with every
//! write. The entry's *version* is part of the content, and stays the same when the entry is only extended.

use super::{Collection, DriverError, Key, Pages, Selection, Topic, Version};
use crate::{Capabilities, Finding};
use base64::{Engine, prelude::BASE64_STANDARD};
use serde::{Deserialize, Serialize};
use std::{fmt, sync::Arc, time::Duration};

/// Identifies one state of a document. It changes with every write, and two different contents never share
/// one.
pub type Revision = Arc<str>;

/// The documents of a listing. An unreadable document does not hide the others.
pub type ListedDocuments = Vec<(Key, Result<Document, DriverError>)>;

/// A store that keeps documents, and writes one only if it is unchanged since it was read.
///
/// [`ObservedDriver`](super::ObservedDriver) turns such a store into a driver, and implements the
/// [rules](super) about time and conditions. The store itself must follow rules 6 to 9, on errors, unreadable
/// entries, keys and notifications.
pub trait Documents: Send + Sync + fmt::Debug + 'static {
    /// The stream of changes.
    type Changes: Changes;

    /// Like [`Driver::address`](super::Driver::address).
    fn address(&self) -> &str;

    /// Like [`Driver::name`](super::Driver::name).
    fn name(&self, key: &Key) -> String {
        key.to_string()
    }

    /// Returns the time limits for requests. They adapt to the ttls of the requested leases.
    #[doc(hidden)]
    fn limits(&self) -> Option<&super::link::Limits> {
        None
    }

    /// Returns when a document seems to have been renewed, in milliseconds since 1970. This timestamp never
    /// causes an entry to expire; it only decides whether the entry is
    /// [overdue](crate::LeaseStore::is_overdue).
    fn renewed(&self, document: &Document) -> Option<u64> {
        document.content.written
    }

    /// Like [`Driver::capabilities`](super::Driver::capabilities).
    fn capabilities(&self) -> &Capabilities;

    /// Like [`Driver::time`](super::Driver::time). It may be up to a second ahead.
    fn time(&self) -> Option<u64>;

    /// Returns how far [`time`](Self::time) can differ between two processes. The default is 30 s.
    ///
    /// A process that sees an entry for the first time subtracts this margin from the entry's age. With a ttl
    /// of 10 s and the default skew, the entry counts as expired at first sight only if its last write is
    /// more than 40 s old.
    fn clock_skew(&self) -> Duration {
        Duration::from_secs(30)
    }

    /// Reads the latest revision of a document, whichever client wrote it.
    fn read(&self, key: &Key) -> impl Future<Output = Result<Option<Document>, DriverError>> + Send;

    /// Writes a document conditionally. With `Some(revision)`, the stored document must have that revision.
    /// With `None`, the document must not exist.
    ///
    /// Returns the new revision, or `None` if the condition did not hold.
    ///
    /// A client that retries by itself may see its own first write and return `None` although that write
    /// succeeded. Callers must allow for it.
    fn write(
        &self,
        key: &Key,
        content: &Content,
        revision: Option<&Revision>,
    ) -> impl Future<Output = Result<Option<Revision>, DriverError>> + Send;

    /// Removes a document if it is unchanged since it was read. Returns `false` if another client has written
    /// or removed it.
    fn remove(
        &self,
        key: &Key,
        document: &Document,
    ) -> impl Future<Output = Result<bool, DriverError>> + Send;

    /// Returns the documents of a collection, in any order.
    fn list(
        &self,
        collection: Collection,
        selection: Selection<'_>,
    ) -> impl Future<Output = Result<ListedDocuments, DriverError>> + Send;

    /// Like [`Driver::pages`](super::Driver::pages).
    fn pages<'a>(&'a self, collection: Collection, prefix: &'a str) -> Pages<'a, Document> {
        Box::pin(futures_util::stream::once(self.list(collection, Selection::Prefix(prefix))))
    }

    /// Like [`Driver::purge`](super::Driver::purge).
    fn purge(&self, _prefix: &str, _before: u64) -> impl Future<Output = Result<(), DriverError>> + Send {
        std::future::ready(Ok(()))
    }

    /// Opens a stream of changes, at first without topics.
    fn changes(&self) -> impl Future<Output = Result<Self::Changes, DriverError>> + Send;

    /// Like [`Driver::diagnose`](super::Driver::diagnose).
    fn diagnose(&self) -> impl Future<Output = Result<Vec<Finding>, DriverError>> + Send;
}

/// A document as stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Document {
    /// The revision of this state.
    pub revision: Revision,
    /// The content.
    pub content: Content,
}

/// The content of a document: an entry, and what is needed to decide when it expires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Content {
    /// The text of the entry.
    pub value: Arc<str>,
    /// The version of the entry: random, and new with each [`Put`](super::Write::Put).
    pub version: Version,
    /// How long the entry is live after each write. With `None`, it is never live.
    pub ttl: Option<Duration>,
    /// How many times the entry was extended under this version. The count makes every content unique.
    pub writes: u64,
    /// When the document was written, in milliseconds since 1970 by the store's clock, if the writer knew
    /// that.
    pub written: Option<u64>,
    /// The entry's position in the order of creation within its group.
    pub place: u64,
    /// The attachment of the entry.
    pub attachment: Option<Arc<[u8]>>,
}

/// Content as JSON, for stores that keep bytes.
#[derive(Serialize, Deserialize)]
struct Json {
    value: Arc<str>,
    version: Version,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
    writes: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    written_ms: Option<u64>,
    place: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    attachment: Option<String>,
}

impl Content {
    /// Encodes the content as JSON. [`Self::from_json`] restores it, except that the ttl is rounded up to
    /// whole milliseconds.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        let json = Json {
            value: self.value.clone(),
            version: self.version.clone(),
            ttl_ms: self.ttl.map(|ttl| u64::try_from(ttl.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)),
            writes: self.writes,
            written_ms: self.written,
            place: self.place,
            attachment: self.attachment.as_ref().map(|bytes| BASE64_STANDARD.encode(bytes)),
        };
        // Serializing strings and integers cannot fail.
        serde_json::to_vec(&json).unwrap_or_default()
    }

    /// Decodes the output of [`Self::to_json`].
    ///
    /// # Errors
    /// A short description of why the JSON is invalid.
    pub fn from_json(json: &[u8]) -> Result<Self, String> {
        crate::format::check(json)?;
        let stored: Json = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        let attachment = stored
            .attachment
            .map(|text| BASE64_STANDARD.decode(text))
            .transpose()
            .map_err(|error| format!("its attachment: {error}"))?;
        Ok(Self {
            value: stored.value,
            version: stored.version,
            ttl: stored.ttl_ms.map(Duration::from_millis),
            writes: stored.writes,
            written: stored.written_ms,
            place: stored.place,
            attachment: attachment.map(Arc::from),
        })
    }
}

/// A change of a document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The document was written, with this content.
    Written(Key, Document),
    /// The document was removed.
    Removed(Key),
    /// Changes may have been missed: read everything again.
    Missed,
}

/// The changes of documents. Like a [`Subscription`](super::Subscription), but it reports every write of a
/// document, even one that only renews it, because each observed write restarts the entry's expiry timer.
pub trait Changes: Send + 'static {
    /// Like [`Subscription::update`](super::Subscription::update).
    ///
    /// # Errors
    /// If the store refuses a topic.
    fn update(
        &mut self,
        add: &[Topic],
        remove: &[Topic],
    ) -> impl Future<Output = Result<(), DriverError>> + Send;

    /// Receives the next change. Cancel safe.
    ///
    /// # Errors
    /// If the stream has ended.
    fn next(&mut self) -> impl Future<Output = Result<Change, DriverError>> + Send;

    /// Like [`Subscription::check`](super::Subscription::check).
    ///
    /// # Errors
    /// If the stream has ended.
    fn check(&mut self) -> impl Future<Output = Result<(), DriverError>> + Send {
        std::future::ready(Ok(()))
    }
}
