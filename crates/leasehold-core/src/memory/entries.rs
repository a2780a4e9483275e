//! The entries of the in-memory store, and their subscriptions.
//!
//! No timer removes entries. Each read checks for expiry, and an occasional write sweeps the expired entries
//! away. Entries of permanent collections, such as leases, are kept after they expire.

use crate::{
    LeaseName, Moment, ReplicaId,
    driver::{Attachment, Collection, Entry, Key, Liveness, Selection, Swap, Swapped, Topic, Write},
};
use std::{
    collections::{BTreeMap, BTreeSet, HashSet, VecDeque},
    sync::{Arc, Weak},
};
use tokio::sync::Notify;

/// Keeps a nearly empty store from being swept on every write.
const MIN_WRITES_BETWEEN_SWEEPS: u64 = 1_024;

/// The state that all clients of one store share, behind the driver's mutex.
#[derive(Debug, Default)]
pub(super) struct Entries {
    stored: BTreeMap<Key, StoredEntry>,
    /// The time by which expiry is judged. The driver sets it whenever it takes the lock.
    pub(super) now: Moment,
    /// Counts the writes. It supplies the versions and the order of creation.
    writes: u64,
    /// Remove expired entries when `writes` reaches this number.
    sweep_at: u64,
    pub(super) listeners: Vec<Listener>,
}

/// A value and its metadata. Readers see it as an [`Entry`].
#[derive(Debug)]
struct StoredEntry {
    value: Arc<str>,
    version: u64,
    /// The number of the write that created the entry. Listings are sorted by it.
    created: u64,
    attachment: Option<Arc<[u8]>>,
    /// `None` if the entry was written without a ttl, in which case it is never live.
    expires_at: Option<Moment>,
    /// Whether the entry stops being live when its writer crashes.
    is_ephemeral: bool,
    /// Whether such a crash was reported.
    is_orphaned: bool,
}

/// A subscription, as writers see it.
#[derive(Debug)]
pub(super) struct Listener {
    pub(super) topics: BTreeSet<Topic>,
    /// The changed keys that were not reported yet, in order. Each key occurs once, however often it is
    /// written.
    changed: VecDeque<Key>,
    /// The keys in `changed`, for finding duplicates.
    pending: HashSet<Key>,
    /// Wakes the subscription. It can no longer be upgraded once the subscription is dropped.
    pub(super) waker: Weak<Notify>,
}

impl Listener {
    pub(super) fn new(waker: Weak<Notify>) -> Self {
        Self { topics: BTreeSet::new(), changed: VecDeque::new(), pending: HashSet::new(), waker }
    }

    /// Returns whether a topic covers `key`. This is a lookup rather than a scan, because there may be a
    /// hundred thousand topics.
    fn covers(&self, key: &Key) -> bool {
        let topic = match key.collection {
            Collection::Lease if self.topics.contains(&Topic::Leases) => return true,
            Collection::Lease => LeaseName::from_stored(key.group.clone()).map(Topic::Lease),
            Collection::Message => ReplicaId::from_stored(key.group.clone()).map(Topic::Messages),
            Collection::FenceMark | Collection::Gate | Collection::Candidate | Collection::Schedule => {
                return false;
            }
        };
        topic.is_ok_and(|topic| self.topics.contains(&topic))
    }

    fn push_change(&mut self, key: &Key) {
        if self.pending.insert(key.clone()) {
            self.changed.push_back(key.clone());
        }
    }

    pub(super) fn pop_change(&mut self) -> Option<Key> {
        let key = self.changed.pop_front()?;
        self.pending.remove(&key);
        Some(key)
    }
}

impl StoredEntry {
    fn liveness(&self, now: Moment) -> Liveness {
        match self.expires_at {
            Some(expires_at) if expires_at > now && self.is_orphaned => Liveness::Orphaned,
            Some(expires_at) if expires_at > now => Liveness::Live(expires_at.since(now)),
            _ => Liveness::Expired,
        }
    }
}

impl Entries {
    pub(super) fn get(&self, key: &Key) -> Option<Entry> {
        let stored = self.stored.get(key)?;
        let liveness = stored.liveness(self.now);
        // An expired entry that is not permanent counts as absent, even before it is removed.
        if !key.collection.is_permanent() && !liveness.is_live() {
            return None;
        }
        // This store has no real sessions, so all ephemeral entries report the same placeholder.
        let session = stored.is_ephemeral.then(|| "a replica".into());
        Some(Entry {
            version: stored.version.to_string().into(),
            value: stored.value.clone(),
            liveness,
            session,
        })
    }

    pub(super) fn attachment(&self, key: &Key) -> Option<Arc<[u8]>> {
        self.stored.get(key)?.attachment.clone()
    }

    /// Applies the write if its condition holds. Only a `Put` notifies subscriptions, and may trigger a
    /// sweep. An `Extend` keeps the entry's version.
    pub(super) fn compare_and_swap(&mut self, swap: &Swap) -> Swapped {
        let current_entry = self.get(&swap.key);
        if !swap.condition.holds(current_entry.as_ref()) {
            return Swapped::Conflict(current_entry);
        }

        let expires_at = swap.ttl.map(|ttl| self.now.after(ttl));
        self.writes += 1;
        match &swap.write {
            Write::Extend => {
                let Some(stored) = self.stored.get_mut(&swap.key) else { return Swapped::Conflict(None) };
                stored.expires_at = expires_at;
                return Swapped::Done(stored.version.to_string().into());
            }
            Write::Delete => {
                self.stored.remove(&swap.key);
            }
            Write::Put(value) => {
                let previous = self.stored.remove(&swap.key);
                // An entry that counts as absent passes nothing on to its replacement.
                let (created, old_attachment) = match previous {
                    Some(previous) if current_entry.is_some() => (previous.created, previous.attachment),
                    _ => (self.writes, None),
                };
                let attachment = match &swap.attachment {
                    Attachment::Keep => old_attachment,
                    Attachment::Put(bytes) => Some(bytes.clone()),
                    Attachment::Delete => None,
                };

                let stored = StoredEntry {
                    value: value.clone(),
                    version: self.writes,
                    created,
                    attachment,
                    expires_at,
                    is_ephemeral: swap.ephemeral,
                    is_orphaned: false,
                };
                self.stored.insert(swap.key.clone(), stored);
                self.notify(&swap.key);
                self.sweep_if_due();
            }
        }
        Swapped::Done(self.writes.to_string().into())
    }

    /// Notifies the subscriptions that cover an entry, and removes those that were dropped.
    pub(super) fn notify(&mut self, key: &Key) {
        self.listeners.retain_mut(|listener| {
            let Some(waker) = listener.waker.upgrade() else { return false };
            if listener.covers(key) {
                listener.push_change(key);
                waker.notify_one();
            }
            true
        });
    }

    /// Removes the entries that are neither live nor permanent, if a sweep is due. The interval grows with
    /// the store, so the amortized cost per write is constant.
    fn sweep_if_due(&mut self) {
        if self.writes >= self.sweep_at {
            let now = self.now;
            self.stored.retain(|key, stored| key.collection.is_permanent() || stored.liveness(now).is_live());
            self.sweep_at = self.writes + self.stored.len() as u64 + MIN_WRITES_BETWEEN_SWEEPS;
        }
    }

    /// Lists entries in the order of their creation.
    pub(super) fn list(&self, collection: Collection, selection: Selection<'_>) -> Vec<(Key, Entry)> {
        let (Selection::Prefix(first_group) | Selection::Group(first_group)) = selection;
        let entries = self.stored.range(Key::new(collection, first_group, "")..);
        // Groups are sorted by bytes, so the selected ones are adjacent.
        let is_selected = |key: &Key| key.collection == collection && selection.covers(&key.group);
        let mut entries: Vec<_> = entries.take_while(|(key, _)| is_selected(key)).collect();
        entries.sort_by_key(|(_, stored)| stored.created);
        entries.into_iter().filter_map(|(key, _)| Some((key.clone(), self.get(key)?))).collect()
    }

    /// Marks each live ephemeral entry as orphaned if `has_crashed(key, value)` is true, and notifies the
    /// subscriptions. Returns the keys of those entries.
    pub(super) fn orphan(&mut self, has_crashed: impl Fn(&Key, &str) -> bool) -> Vec<Key> {
        let mut orphaned_keys = Vec::new();
        for (key, stored) in &mut self.stored {
            if stored.is_ephemeral && stored.liveness(self.now).is_live() && has_crashed(key, &stored.value) {
                stored.is_orphaned = true;
                orphaned_keys.push(key.clone());
            }
        }
        for key in &orphaned_keys {
            self.notify(key);
        }
        orphaned_keys
    }
}
