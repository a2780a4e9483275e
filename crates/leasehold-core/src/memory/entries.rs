//! The entries of the store in memory, and their subscriptions.

use crate::{
    LeaseName, Moment, ReplicaId,
    driver::{Attachment, Collection, Entry, Key, Liveness, Selection, Swap, Swapped, Topic, Write},
};
use std::{
    collections::{BTreeMap, BTreeSet, HashSet, VecDeque},
    sync::{Arc, Weak},
};
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(super) struct Entries {
    kept: BTreeMap<Key, StoredEntry>,
    pub(super) now: Moment,
    /// Counts the writes. It supplies the versions and the order of creation.
    writes: u64,
    /// Remove expired entries when `writes` reaches this number.
    sweep_at: u64,
    pub(super) listeners: Vec<Listener>,
}

#[derive(Debug)]
struct StoredEntry {
    value: Arc<str>,
    version: u64,
    created: u64,
    attachment: Option<Arc<[u8]>>,
    until: Option<Moment>,
    is_ephemeral: bool,
    is_orphaned: bool,
}

/// A subscription, as writers see it.
#[derive(Debug)]
pub(super) struct Listener {
    pub(super) topics: BTreeSet<Topic>,
    /// The changed keys that were not reported yet, in order. Each key occurs once, however often it is
    /// written.
    changed: VecDeque<Key>,
    pending: HashSet<Key>,
    /// Dangling once the subscription is dropped.
    pub(super) news: Weak<Notify>,
}

impl Listener {
    pub(super) fn new(news: Weak<Notify>) -> Self {
        Self { topics: BTreeSet::new(), changed: VecDeque::new(), pending: HashSet::new(), news }
    }

    /// A lookup, not a search: there may be a hundred thousand topics.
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

    fn notify(&mut self, key: &Key) {
        if self.pending.insert(key.clone()) {
            self.changed.push_back(key.clone());
        }
    }

    pub(super) fn next(&mut self) -> Option<Key> {
        let key = self.changed.pop_front()?;
        self.pending.remove(&key);
        Some(key)
    }
}

impl StoredEntry {
    fn liveness(&self, now: Moment) -> Liveness {
        match self.until {
            Some(until) if until > now && self.is_orphaned => Liveness::Orphaned,
            Some(until) if until > now => Liveness::Live(until.since(now)),
            _ => Liveness::Expired,
        }
    }
}

impl Entries {
    pub(super) fn get(&self, key: &Key) -> Option<Entry> {
        let kept = self.kept.get(key)?;
        let liveness = kept.liveness(self.now);
        let session = kept.is_ephemeral.then(|| "a replica".into());
        let entry =
            Entry { version: kept.version.to_string().into(), value: kept.value.clone(), liveness, session };
        // An expired entry that is not permanent counts as absent, even before it is removed.
        (key.collection.is_permanent() || liveness.is_live()).then_some(entry)
    }

    pub(super) fn attachment(&self, key: &Key) -> Option<Arc<[u8]>> {
        self.kept.get(key)?.attachment.clone()
    }

    pub(super) fn compare_and_swap(&mut self, swap: &Swap) -> Swapped {
        let present = self.get(&swap.key);
        if !swap.condition.holds(present.as_ref()) {
            return Swapped::Conflict(present);
        }
        let until = swap.ttl.map(|ttl| self.now.after(ttl));
        self.writes += 1;
        match &swap.write {
            Write::Extend => {
                let Some(kept) = self.kept.get_mut(&swap.key) else { return Swapped::Conflict(None) };
                kept.until = until;
                return Swapped::Done(kept.version.to_string().into());
            }
            Write::Delete => _ = self.kept.remove(&swap.key),
            Write::Put(value) => {
                let before = self.kept.remove(&swap.key).filter(|_| present.is_some());
                let (created, kept) = before.map_or((self.writes, None), |b| (b.created, b.attachment));
                let attachment = match &swap.attachment {
                    Attachment::Keep => kept,
                    Attachment::Put(bytes) => Some(bytes.clone()),
                    Attachment::Delete => None,
                };
                let kept = StoredEntry {
                    value: value.clone(),
                    version: self.writes,
                    created,
                    attachment,
                    until,
                    is_ephemeral: swap.ephemeral,
                    is_orphaned: false,
                };
                self.kept.insert(swap.key.clone(), kept);
                self.notify(&swap.key);
                self.sweep();
            }
        }
        Swapped::Done(self.writes.to_string().into())
    }

    /// Notifies the subscriptions that cover an entry.
    fn notify(&mut self, key: &Key) {
        self.listeners.retain_mut(|listener| {
            let Some(news) = listener.news.upgrade() else { return false };
            if listener.covers(key) {
                listener.notify(key);
                news.notify_one();
            }
            true
        });
    }

    /// Removes expired entries. This runs so rarely that its cost per write is constant.
    fn sweep(&mut self) {
        if self.writes >= self.sweep_at {
            let now = self.now;
            self.kept.retain(|key, kept| key.collection.is_permanent() || kept.liveness(now).is_live());
            self.sweep_at = self.writes + self.kept.len() as u64 + 1_024;
        }
    }

    /// Lists entries in the order of their creation.
    pub(super) fn list(&self, collection: Collection, selection: Selection<'_>) -> Vec<(Key, Entry)> {
        let (Selection::Prefix(first) | Selection::Group(first)) = selection;
        let listed = self.kept.range(Key::new(collection, first, "")..);
        // Groups are sorted by bytes, so the selected ones are adjacent.
        let is_listed = |key: &Key| key.collection == collection && selection.covers(&key.group);
        let mut listed: Vec<_> = listed.take_while(|(key, _)| is_listed(key)).collect();
        listed.sort_by_key(|(_, kept)| kept.created);
        listed.into_iter().filter_map(|(key, _)| Some((key.clone(), self.get(key)?))).collect()
    }

    /// Marks live ephemeral entries as orphaned, and returns their keys.
    pub(super) fn orphan(&mut self, is_ended: impl Fn(&Key, &str) -> bool) -> Vec<Key> {
        let mut ended = Vec::new();
        for (key, kept) in &mut self.kept {
            if kept.is_ephemeral && kept.liveness(self.now).is_live() && is_ended(key, &kept.value) {
                kept.is_orphaned = true;
                ended.push(key.clone());
            }
        }
        ended.iter().for_each(|key| self.notify(key));
        ended
    }
}
