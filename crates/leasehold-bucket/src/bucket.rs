//! The basic requests to a bucket: reads, conditional writes, deletes and listings.
//!
//! An object holds a *document* (the JSON of one store entry) or a *tombstone*, which marks a removed entry.
//!
//! An error says whether the outcome of its request is unknown. A read changes nothing, so its errors clear
//! that flag with `with_unknown(false)`.

mod file_names;

use crate::{
    cache::DocumentCache,
    config::Config,
    error::{failure, is_conflict, is_missing},
    paths::Paths,
    revision::{condition, revision},
    wire::Wire,
};
use futures_util::TryStreamExt;
use leasehold_core::{
    AttemptId,
    driver::{Content, Document, DriverError, Key, Revision},
};
use object_store::{
    Error, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutPayload, path::Path,
};
use std::sync::Arc;
use tokio::sync::OnceCell;

/// The first bytes of a tombstone: an object that replaces a removed one.
const TOMBSTONE_PREFIX: &str = "removed ";
/// The length of the random id that follows the prefix, and makes each tombstone unique.
const TOMBSTONE_ID_BYTES: usize = 32;

/// The clients for one bucket, and what they have learned about its service.
#[derive(Debug)]
pub(crate) struct Bucket {
    /// The client for requests that may be retried.
    store: Arc<dyn ObjectStore>,
    /// The client for conditional writes. Each is sent once, because the response to a retry says nothing
    /// about the first attempt.
    store_without_retries: Arc<dyn ObjectStore>,
    pub(crate) paths: Paths,
    /// `s3://BUCKET/PREFIX`, as errors and spans show it.
    pub(crate) address: String,
    /// The HTTP transport, which learns the service's time from its answers. `None` if the user supplied the
    /// client.
    pub(crate) wire: Option<Wire>,
    /// The documents that earlier listings have read.
    pub(crate) cache: DocumentCache,
    /// Whether the service refuses keys that are not valid file names. Probed when the first such key is
    /// used.
    requires_file_names: OnceCell<bool>,
}

/// The result of reading an object.
#[derive(Debug)]
pub(crate) enum Lookup {
    /// The object still has the revision that the caller knows.
    Unchanged,
    Missing,
    /// A tombstone, with its text.
    Tombstone(Revision, Box<str>),
    Document(Document),
}

impl Lookup {
    pub(crate) fn document(self) -> Option<Document> {
        match self {
            Self::Document(document) => Some(document),
            Self::Unchanged | Self::Missing | Self::Tombstone(..) => None,
        }
    }
}

impl Bucket {
    pub(crate) fn new(
        store: Arc<dyn ObjectStore>,
        store_without_retries: Arc<dyn ObjectStore>,
        config: &Config,
        wire: Option<Wire>,
    ) -> Self {
        let paths = config.paths();
        let address = config.address();
        Self {
            store,
            store_without_retries,
            paths,
            address,
            wire,
            cache: DocumentCache::default(),
            requires_file_names: OnceCell::new(),
        }
    }

    /// Returns the service's time in milliseconds since 1970, or `None` if it is not known.
    pub(crate) fn time(&self) -> Option<u64> {
        self.wire.as_ref()?.time()
    }

    /// Whether a response has shown that a lifecycle rule will delete the store's objects.
    pub(crate) fn has_expiration_rule(&self) -> bool {
        self.wire.as_ref().is_some_and(Wire::has_expiration_rule)
    }

    /// Reads an entry's object. The body is not transferred if the object still has `known_revision`.
    pub(crate) async fn get(
        &self,
        key: &Key,
        known_revision: Option<&Revision>,
    ) -> Result<Lookup, DriverError> {
        let path = self.to_service_path(&self.paths.of(key)).await?;
        let if_none_match = known_revision.and_then(|revision| condition(revision).e_tag);
        let object =
            match self.store.get_opts(&path, GetOptions { if_none_match, ..GetOptions::default() }).await {
                Ok(object) => object,
                Err(Error::NotModified { .. }) => return Ok(Lookup::Unchanged),
                Err(error) if is_missing(&error) => return Ok(Lookup::Missing),
                Err(error) => return Err(failure(&error).with_unknown(false)),
            };

        let revision = revision_of(&object.meta);
        let body = object.bytes().await.map_err(|error| failure(&error).with_unknown(false))?;
        if let Some(text) = str::from_utf8(&body).ok().filter(|text| text.starts_with(TOMBSTONE_PREFIX)) {
            return Ok(Lookup::Tombstone(revision, text.into()));
        }
        match Content::from_json(&body) {
            Ok(content) => Ok(Lookup::Document(Document { revision, content })),
            Err(problem) => Err(DriverError::corrupt(self.name(key), problem)),
        }
    }

    /// Reads an object as plain text, with its revision. Returns `None` if it does not exist.
    pub(crate) async fn read_text(&self, path: &Path) -> Result<Option<(Revision, String)>, DriverError> {
        let read = async {
            let object = self.store.get(path).await?;
            let revision = revision_of(&object.meta);
            Ok((revision, String::from_utf8_lossy(&object.bytes().await?).into_owned()))
        };
        match read.await {
            Ok(object) => Ok(Some(object)),
            Err(error) if is_missing(&error) => Ok(None),
            Err(error) => Err(failure(&error).with_unknown(false)),
        }
    }

    /// Makes a conditional write, without retries. Returns the new revision, or `None` if the condition
    /// failed.
    pub(crate) async fn put(
        &self,
        path: &Path,
        body: impl Into<PutPayload>,
        mode: PutMode,
    ) -> Result<Option<Revision>, DriverError> {
        put(&*self.store_without_retries, &self.to_service_path(path).await?, body.into(), mode).await
    }

    /// Writes an object as [`Self::put`] does, but lets the client retry.
    pub(crate) async fn put_with_retries(
        &self,
        path: &Path,
        body: impl Into<PutPayload>,
        mode: PutMode,
    ) -> Result<Option<Revision>, DriverError> {
        put(&*self.store, &self.to_service_path(path).await?, body.into(), mode).await
    }

    /// Replaces an object with a tombstone if it still has the revision of `document`. Returns whether the
    /// tombstone was written.
    ///
    /// Not every service supports conditional deletes, and an unconditional delete could remove a later write
    /// by another process.
    pub(crate) async fn write_tombstone(&self, key: &Key, document: &Document) -> Result<bool, DriverError> {
        let tombstone = format!("{TOMBSTONE_PREFIX}{}", AttemptId::random().to_hex());
        let mode = PutMode::Update(condition(&document.revision));
        let new_revision = self.put(&self.paths.of(key), tombstone.clone().into_bytes(), mode).await?;
        if new_revision.is_some() {
            return Ok(true);
        }
        // A user-supplied client may have retried the request, and the retry would conflict with the first
        // attempt. So check whether the stored tombstone is ours.
        let lookup = self.get(key, None).await.map_err(|error| error.with_unknown(true))?;
        Ok(matches!(lookup, Lookup::Tombstone(_, text) if *text == *tombstone))
    }

    /// Deletes an object unconditionally. A missing object is not an error.
    pub(crate) async fn delete(&self, path: &Path) -> Result<(), DriverError> {
        match self.store.delete(&self.to_service_path(path).await?).await {
            Err(error) if !is_missing(&error) => Err(failure(&error)),
            _ => Ok(()),
        }
    }

    /// Lists all objects below a prefix, including tombstones.
    pub(crate) async fn list(&self, prefix: &Path) -> Result<Vec<ObjectMeta>, DriverError> {
        let listing = self.store.list(Some(&self.to_service_path(prefix).await?));
        let objects = listing
            .map_ok(|meta| ObjectMeta { location: self.to_logical_path(meta.location), ..meta })
            .try_collect()
            .await;
        objects.map_err(|error| failure(&error).with_unknown(false))
    }

    /// Returns the ETag of an object without reading its content, or `None` if the object or its ETag is
    /// missing.
    pub(crate) async fn etag(&self, path: &Path) -> Result<Option<String>, DriverError> {
        match self.store.head(&self.to_service_path(path).await?).await {
            Ok(object) => Ok(object.e_tag),
            Err(error) if is_missing(&error) => Ok(None),
            Err(error) => Err(failure(&error).with_unknown(false)),
        }
    }

    /// Whether the bucket keeps old versions of objects, judging by the object that tests conditional writes.
    /// Returns `false` if that object is missing.
    pub(crate) async fn is_versioned(&self) -> Result<bool, DriverError> {
        match self.store.head(&self.paths.probe()).await {
            // S3 reports the version "null" for an object that was written without versioning.
            Ok(object) => Ok(object.version.is_some_and(|version| version != "null")),
            Err(error) if is_missing(&error) => Ok(false),
            Err(error) => Err(failure(&error).with_unknown(false)),
        }
    }

    /// Whether a listed object has the size of a tombstone. No document is this short.
    pub(crate) const fn is_tombstone(meta: &ObjectMeta) -> bool {
        meta.size == (TOMBSTONE_PREFIX.len() + TOMBSTONE_ID_BYTES) as u64
    }

    /// Returns the full URL of the key's object, for error messages.
    pub(crate) fn name(&self, key: &Key) -> String {
        let bucket_url = self.address.strip_suffix(self.paths.prefix()).unwrap_or(&self.address);
        format!("{bucket_url}{}", self.paths.of(key))
    }
}

fn revision_of(meta: &ObjectMeta) -> Revision {
    revision(meta.e_tag.clone(), meta.version.clone())
}

async fn put(
    store: &dyn ObjectStore,
    path: &Path,
    body: PutPayload,
    mode: PutMode,
) -> Result<Option<Revision>, DriverError> {
    match store.put_opts(path, body, mode.into()).await {
        Ok(result) => Ok(Some(revision(result.e_tag, result.version))),
        Err(error) if is_conflict(&error) => Ok(None),
        Err(error) => Err(failure(&error)),
    }
}
