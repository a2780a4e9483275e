//! The watched topics, and their last known state.
//!
//! A poll compares that state with the bucket. It reads the watched leases individually if there are few, and
//! lists the collection otherwise. For messages, it checks one *notification* object per recipient, which
//! senders rewrite after each message.

use crate::bucket::{Bucket, Lookup};
use futures_util::{StreamExt, TryStreamExt, stream};
use leasehold_core::driver::{Change, Collection, DriverError, Key, Revision, Selection, Topic};
use std::{collections::BTreeMap, sync::Arc};

/// With at least this many watched leases, a poll lists all leases instead of reading each. That many reads
/// cost as much as one listing of a thousand leases.
const MIN_LEASES_TO_LIST: usize = 13;
/// How many objects are read at once.
const MAX_CONCURRENT_REQUESTS: usize = 64;

/// The topics of one subscription, and what earlier polls have seen of them.
#[derive(Debug, Default)]
pub(crate) struct WatchSet {
    watches_all_leases: bool,
    /// The leases that are watched by name, each with its last seen revision, if it had one.
    leases: BTreeMap<Key, Option<Revision>>,
    /// The ETag of each watched lease in the last listing.
    listed_etags: BTreeMap<Key, String>,
    /// The last seen ETag of the notification, for each replica whose messages are watched.
    notifications: BTreeMap<Arc<str>, Option<String>>,
}

impl WatchSet {
    /// Starts to watch a topic. A lease that is watched by name is reported at the first poll if it exists,
    /// even if it has not changed.
    pub(crate) async fn add(&mut self, bucket: &Bucket, topic: &Topic) -> Result<(), DriverError> {
        match topic {
            Topic::Leases if !self.watches_all_leases => {
                self.listed_etags = list_lease_etags(bucket).await?;
                self.watches_all_leases = true;
            }
            Topic::Lease(name) => _ = self.leases.entry(Key::lease(name)).or_default(),
            Topic::Messages(replica) => _ = self.notifications.entry(replica.as_str().into()).or_default(),
            // All leases are already watched, or the topic is a session, which buckets do not support.
            Topic::Leases | Topic::Session(_) => {}
        }
        Ok(())
    }

    pub(crate) fn remove(&mut self, topic: &Topic) {
        match topic {
            Topic::Leases => self.watches_all_leases = false,
            Topic::Lease(name) => _ = self.leases.remove(&Key::lease(name)),
            Topic::Messages(replica) => _ = self.notifications.remove(replica.as_str()),
            Topic::Session(_) => {}
        }
    }

    /// Returns the changes since the last poll, and records the new state. If a notification has changed, all
    /// readable messages of its recipient are reported, including those that were reported before.
    pub(crate) async fn poll(&mut self, bucket: &Bucket) -> Result<Vec<Change>, DriverError> {
        let mut changes = if self.watches_all_leases || self.leases.len() >= MIN_LEASES_TO_LIST {
            self.poll_by_listing(bucket).await?
        } else {
            self.listed_etags.clear();
            self.poll_each(bucket).await?
        };

        for (replica, last_etag) in &mut self.notifications {
            let etag = bucket.etag(&bucket.paths.notification(replica)).await?;
            if etag != *last_etag {
                // The notification was read before the messages, so a later message is picked up by the next
                // poll.
                let messages = bucket.documents(Collection::Message, Selection::Group(replica)).await?;
                changes.extend(
                    messages.into_iter().filter_map(|(key, read)| Some(Change::Written(key, read.ok()?))),
                );
                *last_etag = etag;
            }
        }
        Ok(changes)
    }

    /// Polls with one conditional read for each watched lease.
    async fn poll_each(&mut self, bucket: &Bucket) -> Result<Vec<Change>, DriverError> {
        let polls: Vec<_> =
            self.leases.iter_mut().map(|(key, last_revision)| poll_one(bucket, key, last_revision)).collect();
        let mut polls = stream::iter(polls).buffer_unordered(MAX_CONCURRENT_REQUESTS);
        let mut changes = Vec::new();
        while let Some(change) = polls.try_next().await? {
            changes.extend(change);
        }
        Ok(changes)
    }

    /// Polls with one listing, and then reads the leases whose ETag has changed.
    async fn poll_by_listing(&mut self, bucket: &Bucket) -> Result<Vec<Change>, DriverError> {
        let mut etags = list_lease_etags(bucket).await?;
        etags.retain(|key, _| self.watches_all_leases || self.leases.contains_key(key));
        let removed_keys = self.listed_etags.keys().filter(|key| !etags.contains_key(key)).cloned();
        let mut changes: Vec<_> = removed_keys.map(Change::Removed).collect();

        let changed_leases = etags.iter().filter(|(key, etag)| self.listed_etags.get(key) != Some(etag));
        let documents = bucket.read_all(changed_leases.map(|(key, _)| key.clone())).await?;
        // A document that cannot be parsed is reported as removed, as in `poll_one`.
        changes.extend(documents.into_iter().map(|(key, result)| match result {
            Ok(document) => Change::Written(key, document),
            Err(_) => Change::Removed(key),
        }));

        self.listed_etags = etags;
        Ok(changes)
    }
}

/// Reads one lease, updates `last_revision`, and returns the change since that revision, if any.
async fn poll_one(
    bucket: &Bucket,
    key: &Key,
    last_revision: &mut Option<Revision>,
) -> Result<Option<Change>, DriverError> {
    match bucket.get(key, last_revision.as_ref()).await {
        Ok(Lookup::Unchanged) => Ok(None),
        Ok(Lookup::Document(document)) => {
            *last_revision = Some(document.revision.clone());
            Ok(Some(Change::Written(key.clone(), document)))
        }
        Ok(Lookup::Missing | Lookup::Tombstone(..)) => {
            Ok(last_revision.take().map(|_| Change::Removed(key.clone())))
        }
        // One unparsable document must not end the subscription, so it is reported as removed. The
        // subscriber gets the error when it reads the document.
        Err(error) if error.is_unreadable() => Ok(last_revision.take().map(|_| Change::Removed(key.clone()))),
        Err(error) => Err(error),
    }
}

async fn list_lease_etags(bucket: &Bucket) -> Result<BTreeMap<Key, String>, DriverError> {
    let objects = bucket.list(&bucket.paths.collection(Collection::Lease)).await?;
    let leases = objects.into_iter().filter_map(|meta| {
        let key = bucket.key_of(Collection::Lease, &meta)?;
        Some((key, meta.e_tag.unwrap_or_default()))
    });
    Ok(leases.collect())
}
