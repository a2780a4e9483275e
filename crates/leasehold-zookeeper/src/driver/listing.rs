//! Lists entries, and removes those that have expired.
//!
//! A *gate* is an entry that locks a resource for the holder of a lease. Its nodes outlive their expiry, so
//! that their version numbers do not repeat, and are removed only after the lease itself.

use super::{MAX_CONCURRENT_REQUESTS, ReadScope, ZooKeeperDriver};
use crate::{change, entry::StoredEntry, error::driver_error, nodes};
use futures_util::{StreamExt, future::try_join_all, stream};
use leasehold_core::{
    StoreErrorKind,
    driver::{Collection, Condition, DriverError, Key, Listed, Selection, Swap},
    internal::path,
};
use zookeeper_client::Error;

/// Stands in for the creation zxid of an unreadable entry, which is thus listed first.
const UNKNOWN_CZXID: i64 = 0;

impl ZooKeeperDriver {
    /// Reads entries, and returns them in the order of their creation.
    ///
    /// Permanent collections, such as that of leases, keep their expired entries. In other collections,
    /// expired entries are omitted, and their nodes are deleted unless they are gates.
    pub(super) async fn read_entries(
        &self,
        collection: Collection,
        keys: Vec<Key>,
    ) -> Result<Listed, DriverError> {
        let reads = self.read(&keys.iter().collect::<Vec<_>>(), ReadScope::Entry).await;
        let mut entries = Vec::new();
        let mut expired_entries = Vec::new();
        for (key, read) in keys.into_iter().zip(reads) {
            match read {
                Ok(None) => {}
                Ok(Some(stored)) if stored.existing_entry(&key).is_some() => {
                    entries.push((stored.value_stat.czxid, (key, Ok(stored.entry))));
                }
                Ok(Some(stored)) => expired_entries.push((key, stored)),
                // An error that concerns only this entry does not fail the listing.
                Err(error)
                    if matches!(error.kind(), StoreErrorKind::Corrupt { .. } | StoreErrorKind::Denied) =>
                {
                    entries.push((UNKNOWN_CZXID, (key, Err(error))));
                }
                Err(error) => return Err(error),
            }
        }

        if collection != Collection::Gate {
            self.sweep(expired_entries).await;
        }
        entries.sort_by_key(|(czxid, _)| *czxid);
        Ok(entries.into_iter().map(|(_, entry)| entry).collect())
    }

    /// Lists the names of a node's children. A missing node has none.
    async fn children(&self, path: &str) -> Result<Vec<String>, DriverError> {
        let client = self.link.client().await?;
        match self.link.send_synced(&client, || client.list_children(path)).await {
            Err(Error::NoNode) => Ok(Vec::new()),
            result => result.map_err(|error| driver_error(&error).with_unknown(false)),
        }
    }

    /// Lists the keys of the selected entries, including expired ones.
    pub(super) async fn keys(
        &self,
        collection: Collection,
        selection: Selection<'_>,
    ) -> Result<Vec<Key>, DriverError> {
        let groups = match selection {
            Selection::Group(group) => vec![group.to_owned()],
            Selection::Prefix(_) => {
                nodes::select_groups(self.children(&nodes::root(collection)).await?, selection)
            }
        };
        if !collection.has_items() {
            return Ok(groups.iter().map(|group| Key::new(collection, group, "")).collect());
        }

        let mut keys = Vec::new();
        for chunk in groups.chunks(MAX_CONCURRENT_REQUESTS) {
            let paths: Vec<_> = chunk.iter().map(|group| nodes::group(collection, group)).collect();
            let children = try_join_all(paths.iter().map(|path| self.children(path))).await?;
            for (group, items) in chunk.iter().zip(children) {
                let items = items.iter().filter_map(|item| path::decode(item));
                keys.extend(items.map(|item| Key::new(collection, group, &item)));
            }
        }
        Ok(keys)
    }

    /// Removes expired entries, because ZooKeeper does not do that by itself.
    async fn sweep(&self, expired_entries: Vec<(Key, StoredEntry)>) {
        let removals = expired_entries.into_iter().map(|(key, stored)| async move {
            // If another process has written an entry since, it stays. If a removal fails now, the next call
            // repeats it.
            let no_value = "";
            drop(self.apply(&Swap::delete(key, Condition::Always), Some(&stored), no_value).await);
        });
        stream::iter(removals.collect::<Vec<_>>())
            .buffer_unordered(MAX_CONCURRENT_REQUESTS)
            .collect::<()>()
            .await;
    }

    /// Removes the expired gates under `prefix` whose leases no longer exist, and whose values were last
    /// written before `cutoff_ms`, in milliseconds since 1970.
    pub(super) async fn remove_gates(&self, prefix: &str, cutoff_ms: u64) -> Result<(), DriverError> {
        let gates = self.keys(Collection::Gate, Selection::Prefix(prefix)).await?;
        for chunk in gates.chunks(MAX_CONCURRENT_REQUESTS) {
            try_join_all(chunk.iter().map(|gate| self.remove_gate(gate, cutoff_ms))).await?;
        }
        Ok(())
    }

    /// Removes one gate if it meets the conditions of [`Self::remove_gates`].
    async fn remove_gate(&self, gate: &Key, cutoff_ms: u64) -> Result<(), DriverError> {
        let lease = Key::new(Collection::Lease, &gate.group, "");
        let reads = self.read(&[gate, &lease], ReadScope::Entry).await;
        let entries = reads.into_iter().collect::<Result<Vec<_>, _>>()?;
        // The gate must still have its node, and its lease must be gone.
        let [Some(stored), None] = entries.as_slice() else { return Ok(()) };
        let is_held = stored.existing_entry(gate).is_some();
        let is_recent = stored.value_stat.mtime.cast_unsigned() >= cutoff_ms;
        if is_held || is_recent {
            return Ok(());
        }
        let client = self.link.client().await?;

        let remove = || async {
            let mut writer = client.new_multi_writer();
            writer.add_delete(&nodes::value(gate), Some(stored.value_stat.version))?;
            if let Some(stat) = &stored.ttl_stat {
                writer.add_delete(&nodes::ttl(gate), Some(stat.version))?;
            }
            writer.commit().await.map_err(Error::from)
        };
        match self.link.send(remove).await {
            Err(error) if !change::is_race(&error) => Err(driver_error(&error)),
            // A race counts as success, because another process has then reused or removed the gate.
            _ => Ok(()),
        }
    }
}
