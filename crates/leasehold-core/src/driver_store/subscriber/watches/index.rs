//! An index from lease names to the watches that cover them.
//!
//! A watch covers all leases, a fixed list of names, or a *live* set of names that changes while it is
//! watched. Its *feed* is the sending side, through which states are reported.

use crate::{LeaseName, NameSet, Scope, Watch, WatchFeed, sync::lock};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};
use tokio::sync::Notify;

type WatchId = u64;

/// The open watches, each with a numeric id. They are indexed by lease, so that an event costs only as much
/// as the watches of its lease.
#[derive(Debug, Default)]
pub(super) struct WatchIndex {
    feeds: BTreeMap<WatchId, (Scope, WatchFeed)>,
    next_id: WatchId,
    /// The watches that cover all leases.
    all: BTreeSet<WatchId>,
    /// The watches of live scopes, each with the version of its set that was last applied; `None` until the
    /// first sync.
    live: BTreeMap<WatchId, Option<u64>>,
    /// The watches that name each lease, in a fixed or a live scope. No list is empty.
    by_name: BTreeMap<LeaseName, Vec<WatchId>>,
    /// The leases that were added to or removed from `by_name` since this set was last taken.
    pub(super) changed: BTreeSet<LeaseName>,
    /// Notified when a watch is dropped.
    pub(super) drop_signal: Arc<Notify>,
    /// The watches that were dropped since the last sweep.
    dropped: Arc<Mutex<Vec<WatchId>>>,
}

/// The names that were added to or removed from live scopes.
#[derive(Debug, Default)]
pub(super) struct Changes {
    pub(super) added: Vec<LeaseName>,
    pub(super) removed: Vec<LeaseName>,
}

/// A live scope whose set has changed since the last sync.
struct ChangedScope {
    id: WatchId,
    names: NameSet,
    /// The names that were added or removed; `None` if the set's history does not reach back far enough.
    changed_names: Option<Vec<LeaseName>>,
}

impl WatchIndex {
    /// Adds a watch. The names of a live scope are added by [`Self::sync_live_scopes`].
    pub(super) fn add(&mut self, scope: Scope) -> Watch {
        let (feed, watch) = Watch::of(&scope);
        let id = self.next_id;
        self.next_id += 1;
        match &scope {
            Scope::All => {
                self.all.insert(id);
            }
            Scope::Names(names) => {
                for name in names {
                    self.add_name(name, id);
                }
            }
            Scope::Live(_) => {
                self.live.insert(id, None);
            }
        }
        self.feeds.insert(id, (scope, feed));
        watch.notify_on_drop(self.drop_signal.clone(), self.dropped.clone(), id)
    }

    /// Returns the live scopes that have changed, and records their versions as applied.
    fn take_changed_scopes(&mut self) -> Vec<ChangedScope> {
        let mut changed_scopes = Vec::new();
        for (id, applied_version) in &mut self.live {
            if let Some((Scope::Live(names), _)) = self.feeds.get(id) {
                let (version, changed_names) = names.changed_since(applied_version.unwrap_or(0));
                let previous_version = applied_version.replace(version);
                if previous_version != Some(version) {
                    changed_scopes.push(ChangedScope { id: *id, names: names.clone(), changed_names });
                }
            }
        }
        changed_scopes
    }

    /// Applies the changes of live scopes to the index, and returns them.
    pub(super) fn sync_live_scopes(&mut self) -> Changes {
        let mut changes = Changes::default();
        for ChangedScope { id, names, changed_names } in self.take_changed_scopes() {
            let has_history = changed_names.is_some();
            // Without a history, check every name that is in the index or in the set.
            let changed_names = changed_names.unwrap_or_else(|| [self.names_of(id), names.to_vec()].concat());
            for name in changed_names {
                if names.contains(&name) {
                    let is_new = self.add_name(&name, id);
                    // A name that was removed and added again counts as new, because the watch's reader has
                    // ignored the states that were reported in between.
                    if is_new || has_history {
                        changes.added.push(name);
                    }
                } else {
                    let was_present = self.remove_name(&name, id);
                    if was_present {
                        changes.removed.push(name);
                    }
                }
            }
        }
        changes
    }

    /// Removes the watches that were dropped, and returns the leases that they named; `None` if no watch was
    /// dropped.
    pub(super) fn sweep(&mut self) -> Option<Vec<LeaseName>> {
        let dropped_ids = std::mem::take(&mut *lock(&self.dropped));
        if dropped_ids.is_empty() {
            return None;
        }

        let mut removed = Vec::new();
        for id in &dropped_ids {
            let names = match self.feeds.remove(id) {
                Some((Scope::Names(names), _)) => names,
                Some((Scope::Live(_), _)) => self.names_of(*id),
                Some((Scope::All, _)) | None => Vec::new(),
            };
            self.all.remove(id);
            self.live.remove(id);
            for name in &names {
                self.remove_name(name, *id);
            }
            removed.extend(names);
        }
        Some(removed)
    }

    /// Returns the names under which a watch is indexed. This scans the whole index.
    fn names_of(&self, id: WatchId) -> Vec<LeaseName> {
        let entries = self.by_name.iter().filter(|(_, ids)| ids.contains(&id));
        entries.map(|(name, _)| name.clone()).collect()
    }

    /// Adds a watch of a lease. Returns whether it is new.
    fn add_name(&mut self, name: &LeaseName, id: WatchId) -> bool {
        if let Some(ids) = self.by_name.get_mut(name) {
            let is_new = !ids.contains(&id);
            if is_new {
                ids.push(id);
            }
            return is_new;
        }
        self.by_name.insert(name.clone(), vec![id]);
        self.changed.insert(name.clone());
        true
    }

    /// Removes a watch of a lease. Returns whether it existed.
    fn remove_name(&mut self, name: &LeaseName, id: WatchId) -> bool {
        let Some(ids) = self.by_name.get_mut(name) else { return false };
        let previous_len = ids.len();
        ids.retain(|other| *other != id);
        let was_present = ids.len() < previous_len;
        if ids.is_empty() {
            self.by_name.remove(name);
            self.changed.insert(name.clone());
        }
        was_present
    }

    pub(super) fn is_empty(&self) -> bool {
        self.feeds.is_empty()
    }

    pub(super) fn watches_all(&self) -> bool {
        !self.all.is_empty()
    }

    pub(super) fn is_watched(&self, name: &LeaseName) -> bool {
        self.watches_all() || self.by_name.contains_key(name)
    }

    /// Returns whether a scope with fixed names, or of all leases, covers this lease. Live scopes do not
    /// report expiry.
    pub(super) fn needs_expiry(&self, name: &LeaseName) -> bool {
        let mut watch_ids = self.by_name.get(name).into_iter().flatten();
        self.watches_all() || watch_ids.any(|id| !self.live.contains_key(id))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &LeaseName> {
        self.by_name.keys()
    }

    pub(super) fn is_watched_by_name(&self, name: &LeaseName) -> bool {
        self.by_name.contains_key(name)
    }

    pub(super) fn feeds(&self) -> impl Iterator<Item = &WatchFeed> {
        self.feeds.values().map(|(_, feed)| feed)
    }

    /// Returns the feeds of all watches that cover this lease.
    pub(super) fn feeds_of<'a>(&'a self, name: &LeaseName) -> impl Iterator<Item = &'a WatchFeed> {
        self.feeds_by_name(name).chain(self.wildcard_feeds())
    }

    /// Returns the feeds of the watches that name this lease.
    pub(super) fn feeds_by_name<'a>(&'a self, name: &LeaseName) -> impl Iterator<Item = &'a WatchFeed> {
        self.by_name.get(name).into_iter().flatten().filter_map(|id| self.feeds.get(id)).map(|(_, feed)| feed)
    }

    /// Returns the feeds of the watches that cover all leases.
    pub(super) fn wildcard_feeds(&self) -> impl Iterator<Item = &WatchFeed> {
        self.all.iter().filter_map(|id| self.feeds.get(id)).map(|(_, feed)| feed)
    }
}
