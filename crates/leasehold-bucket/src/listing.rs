//! Lists the documents of a collection, and deletes the tombstones and notifications that are no longer
//! needed.
//!
//! A *document* is the content of one store entry, and a *tombstone* is the object that replaces a removed
//! one. A *notification* is an object that is rewritten with each message, and that the recipient polls.

use crate::{
    bucket::{Bucket, Lookup},
    paths::Paths,
};
use futures_util::{
    StreamExt,
    future::{join_all, try_join_all},
    stream,
};
use leasehold_core::{
    driver::{Collection, Document, DriverError, Key, ListedDocuments, Selection},
    internal::message::MAX_MESSAGE_AGE,
};
use object_store::ObjectMeta;
use std::{collections::HashSet, time::Duration};

/// The maximum number of concurrent requests in [`Bucket::read_all`] and [`Bucket::delete_tombstones`].
const MAX_CONCURRENT_REQUESTS: usize = 64;

impl Bucket {
    /// Reads the documents of a collection. This costs one list request per thousand objects, and one read
    /// per document that is not cached.
    ///
    /// In a collection with single-use names, it also deletes tombstones and old notifications.
    pub(crate) async fn documents(
        &self,
        collection: Collection,
        selection: Selection<'_>,
    ) -> Result<ListedDocuments, DriverError> {
        let path_prefix = match selection {
            Selection::Group(group) if collection.has_items() => self.paths.group(collection, group),
            _ => self.paths.collection(collection),
        };
        let objects = self.list(&path_prefix).await?;

        if has_single_use_names(collection) {
            // If a delete fails, the next list repeats it.
            let garbage =
                objects.iter().filter(|meta| Self::is_tombstone(meta) || self.is_old_notification(meta));
            join_all(garbage.map(async |meta| drop(self.delete(&meta.location).await))).await;
        }

        let selected_objects = objects
            .iter()
            .filter_map(|meta| Some((self.key_of(collection, meta)?, meta)))
            .filter(|(key, _)| selection.covers(&key.group))
            .collect();
        let (mut documents, changed_keys) = self.cache.split_unchanged(selected_objects);
        let fresh_documents = self.read_all(changed_keys.into_iter()).await?;
        self.cache.remember(&fresh_documents);
        documents.extend(fresh_documents);
        Ok(documents)
    }

    /// Lists the keys whose group starts with `prefix`, without reading their documents.
    pub(crate) async fn keys(&self, collection: Collection, prefix: &str) -> Result<Vec<Key>, DriverError> {
        let objects = self.list(&self.paths.collection(collection)).await?;
        let keys = objects.iter().filter_map(|meta| self.key_of(collection, meta));
        Ok(keys.filter(|key| key.group.starts_with(prefix)).collect())
    }

    /// Deletes each tombstone of a lease, fence mark, gate or schedule that meets all of these conditions:
    ///
    /// * Its name starts with `prefix`.
    /// * No lease with that name exists.
    /// * It was written before `before_ms`, in milliseconds since 1970.
    ///
    /// The deletes are unconditional and could remove a concurrent write, so the names must be out of use.
    pub(crate) async fn delete_tombstones(&self, prefix: &str, before_ms: u64) -> Result<(), DriverError> {
        let lease_names: HashSet<_> =
            self.keys(Collection::Lease, prefix).await?.into_iter().map(|key| key.group).collect();
        for collection in [Collection::Lease, Collection::FenceMark, Collection::Gate, Collection::Schedule] {
            let mut objects = self.list(&self.paths.collection(collection)).await?;
            objects.retain(|meta| {
                let key = self.paths.key(collection, &meta.location);
                let is_old = meta.last_modified.timestamp_millis().cast_unsigned() < before_ms;
                let is_unused =
                    key.is_some_and(|key| key.group.starts_with(prefix) && !lease_names.contains(&key.group));
                Self::is_tombstone(meta) && is_old && is_unused
            });
            for tombstones in objects.chunks(MAX_CONCURRENT_REQUESTS) {
                try_join_all(tombstones.iter().map(|meta| self.delete(&meta.location))).await?;
            }
        }
        Ok(())
    }

    /// Whether an object is a notification that is older than twice [`MAX_MESSAGE_AGE`]. Its recipient has
    /// either seen it by then, or has no message left to read.
    fn is_old_notification(&self, meta: &ObjectMeta) -> bool {
        let written_at_ms = u64::try_from(meta.last_modified.timestamp_millis()).unwrap_or_default();
        let age = self.time().map(|now| Duration::from_millis(now.saturating_sub(written_at_ms)));
        Paths::is_notification(&meta.location) && age.is_some_and(|age| age > MAX_MESSAGE_AGE * 2)
    }

    /// Returns the key of a listed object, or `None` if it is a tombstone or not an entry of `collection`.
    pub(crate) fn key_of(&self, collection: Collection, meta: &ObjectMeta) -> Option<Key> {
        if Self::is_tombstone(meta) { None } else { self.paths.key(collection, &meta.location) }
    }

    /// Reads the documents with these keys, and skips the missing ones. A document that cannot be parsed is
    /// listed with its error. Any other error fails the whole call.
    pub(crate) async fn read_all(
        &self,
        keys: impl Iterator<Item = Key>,
    ) -> Result<ListedDocuments, DriverError> {
        let reads: Vec<_> = keys.map(|key| self.read_one(key)).collect();
        let mut reads = stream::iter(reads).buffer_unordered(MAX_CONCURRENT_REQUESTS);
        let mut documents = Vec::new();
        while let Some((key, result)) = reads.next().await {
            match result.transpose() {
                Some(Err(error)) if !error.is_unreadable() => {
                    return Err(error);
                }
                Some(result) => documents.push((key, result)),
                None => {}
            }
        }
        Ok(documents)
    }

    async fn read_one(&self, key: Key) -> (Key, Result<Option<Document>, DriverError>) {
        let result = self.get(&key, None).await;
        (key, result.map(Lookup::document))
    }
}

/// Whether the names in a collection are not used again, so that its tombstones can be deleted at once.
///
/// A name does recur if a candidate for a lease was wrongly removed as dead. If the delete hits its new
/// entry, the candidate only loses its place in the queue, and joins again with its next announcement.
pub(crate) const fn has_single_use_names(collection: Collection) -> bool {
    matches!(collection, Collection::Candidate | Collection::Message)
}
