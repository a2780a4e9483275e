//! The subscriber task's bookkeeping for all watches of one process on one store. It does no I/O.
//!
//! A lease is *unread* if its watches may not know its present state, so that the task must read it from the
//! store. A *session* shows the store that a holder's process is alive, and a lease may end with it.

mod index;
#[cfg(test)]
mod tests;

use crate::{
    Fence, LeaseName, LeaseRecord, LeaseState, Scope, StoreError, StoreErrorKind, Watch,
    driver::{SessionId, Topic},
};
use index::{Changes, WatchIndex};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::sync::Notify;

/// The watched leases, the state that was last reported of each, and those that must be read again. This is
/// the state of a store's subscription, without the subscription itself.
///
/// The subscriber task uses it as follows:
///
/// - After `add`, it subscribes according to `names` and `watches_all`, reads the leases from `take_unread`,
///   and passes their states to `publish`.
/// - For an event, it calls `publish` if the state `is_current`, and `reread` otherwise.
/// - After a disconnect, it calls `report_failure`, and `reread_all` once it has subscribed again.
/// - It calls `sweep` when a watch is dropped, and `sync_live_scopes` periodically.
#[derive(Debug, Default)]
pub(super) struct Watches {
    index: WatchIndex,
    last_reports: BTreeMap<LeaseName, LastReport>,
    /// The leases that end with each session.
    by_session: BTreeMap<SessionId, BTreeSet<LeaseName>>,
    /// Leases that must be read: they were never reported, or a change may have been missed.
    unread: BTreeSet<LeaseName>,
    /// Whether all leases must be listed.
    needs_listing: bool,
    /// Leases with damaged entries, whose error has been reported.
    damaged: BTreeMap<LeaseName, StoreErrorKind>,
}

/// The state that was last reported.
#[derive(Debug)]
struct LastReport {
    progress: Progress,
    /// The holder's session, if the lease ends with it.
    session: Option<SessionId>,
}

/// Orders the states of one lease in time: by fencing token, and then by phase.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Progress {
    counter: Option<Fence>,
    phase: Phase,
}

/// The phases that a lease goes through under one fencing token, in order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Held,
    Reserved,
    Vacant,
}

impl Progress {
    const fn of(record: &LeaseRecord) -> Self {
        let phase = match record.state {
            LeaseState::Held { .. } => Phase::Held,
            LeaseState::Reserved { .. } => Phase::Reserved,
            LeaseState::Vacant => Phase::Vacant,
        };
        Self { counter: record.counter, phase }
    }
}

impl Watches {
    /// Adds a watch, and marks its leases as unread. For a [live](Scope::Live) scope, whose names can change,
    /// the marking is left to [`Self::sync_live_scopes`].
    pub(super) fn add(&mut self, scope: Scope) -> Watch {
        match &scope {
            Scope::All => self.needs_listing = true,
            Scope::Names(names) => self.unread.extend(names.iter().cloned()),
            Scope::Live(_) => {}
        }
        self.index.add(scope)
    }

    /// Updates the names of [live](Scope::Live) scopes. Returns whether they have changed. New names must be
    /// read, because changes before the subscription were missed.
    pub(super) fn sync_live_scopes(&mut self) -> bool {
        let Changes { added, removed } = self.index.sync_live_scopes();
        let is_changed = !added.is_empty() || !removed.is_empty();
        for name in &removed {
            self.forget_if_unwatched(name);
        }
        self.unread.extend(added);
        is_changed
    }

    /// Removes the watches that were dropped. Returns whether there were any.
    pub(super) fn sweep(&mut self) -> bool {
        let watched_all = self.index.watches_all();
        let Some(removed) = self.index.sweep() else { return false };
        for name in &removed {
            self.forget_if_unwatched(name);
        }

        // The last watch of all leases is gone, so forget the leases that no other watch names.
        if watched_all && !self.index.watches_all() {
            self.needs_listing = false;
            let names = self.last_reports.keys().chain(&self.unread).chain(self.damaged.keys());
            for name in names.cloned().collect::<BTreeSet<_>>() {
                self.forget_if_unwatched(&name);
            }
        }
        true
    }

    /// Forgets a lease that is no longer watched.
    fn forget_if_unwatched(&mut self, name: &LeaseName) {
        if !self.index.is_watched(name) {
            self.unread.remove(name);
            self.damaged.remove(name);
            if let Some(report) = self.last_reports.remove(name) {
                self.forget_session(name, report.session.as_ref());
            }
        }
    }

    /// Returns the signal that a watch was dropped, after which the caller should [sweep](Self::sweep).
    pub(super) fn drop_signal(&self) -> Arc<Notify> {
        self.index.drop_signal.clone()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.index.is_empty()
    }

    /// Returns whether a watch covers every lease, including those that do not exist yet.
    pub(super) fn watches_all(&self) -> bool {
        self.index.watches_all()
    }

    pub(super) fn is_watched(&self, name: &LeaseName) -> bool {
        self.index.is_watched(name)
    }

    /// Returns whether a watch of this lease must be told of its expiry, which no event reports.
    pub(super) fn needs_expiry(&self, name: &LeaseName) -> bool {
        self.index.needs_expiry(name)
    }

    /// Returns the leases that are watched by name.
    pub(super) fn names(&self) -> impl Iterator<Item = &LeaseName> {
        self.index.names()
    }

    pub(super) fn is_watched_by_name(&self, name: &LeaseName) -> bool {
        self.index.is_watched_by_name(name)
    }

    /// Takes the leases that gained their first named watch, or lost their last one, since the last call, so
    /// that the caller need not compare all topics of its subscription.
    pub(super) fn take_changed(&mut self) -> BTreeSet<LeaseName> {
        std::mem::take(&mut self.index.changed)
    }

    /// Marks every watched lease as unread, because any change may have been missed.
    pub(super) fn reread_all(&mut self) {
        self.needs_listing = self.index.watches_all();
        self.unread.extend(self.index.names().chain(self.last_reports.keys()).cloned());
    }

    /// Marks a lease as unread, if it is watched.
    pub(super) fn reread(&mut self, name: LeaseName) {
        if self.index.is_watched(&name) {
            self.unread.insert(name);
        }
    }

    /// Marks the damaged leases as unread, because they may have been repaired.
    pub(super) fn reread_damaged(&mut self) {
        self.unread.extend(self.damaged.keys().cloned());
    }

    /// Marks the leases of a session as unread, because the session may have ended.
    pub(super) fn reread_held_by(&mut self, session: &SessionId) {
        self.unread.extend(self.by_session.get(session).into_iter().flatten().cloned());
    }

    /// Returns the sessions that watched leases depend on.
    pub(super) fn sessions(&self) -> impl Iterator<Item = &SessionId> {
        self.by_session.keys()
    }

    /// Returns whether all leases must be listed; see [`on_listed`](Self::on_listed).
    pub(super) const fn needs_listing(&self) -> bool {
        self.needs_listing
    }

    /// Returns whether any lease of a scope must still be read. A [live](Scope::Live) scope is never unread,
    /// because it does not guarantee an initial snapshot.
    pub(super) fn is_unread(&self, scope: &Scope) -> bool {
        match scope {
            Scope::All => self.needs_listing || !self.unread.is_empty(),
            Scope::Names(names) => names.iter().any(|name| self.unread.contains(name)),
            Scope::Live(_) => false,
        }
    }

    /// Records that all leases were listed. The caller publishes the listed states.
    pub(super) const fn on_listed(&mut self) {
        self.needs_listing = false;
    }

    /// Takes the leases to read and then to [publish](Self::publish). After a failure, call
    /// [`reread`](Self::reread).
    pub(super) fn take_unread(&mut self) -> BTreeSet<LeaseName> {
        std::mem::take(&mut self.unread)
    }

    /// Returns whether a reported state is at least as new as the last one. If not, the lease must be read:
    /// either a read overtook the event, or the store has lost its counter.
    pub(super) fn is_current(&self, record: &LeaseRecord) -> bool {
        self.last_reports.get(&record.name).is_none_or(|report| report.progress <= Progress::of(record))
    }

    /// Reports the state of a lease to its watches, remembers it as the last report, and no longer counts the
    /// lease as damaged. `session` is the holder's, if the lease ends with it.
    pub(super) fn publish(&mut self, record: LeaseRecord, session: Option<SessionId>) {
        let name = record.name.clone();
        self.damaged.remove(&name);
        let is_absent = record.counter.is_none() && record.state == LeaseState::Vacant;
        // A lease that never existed is not reported. One that existed, and that the store has lost, is
        // reported as vacant.
        let never_existed = is_absent && !self.last_reports.contains_key(&name);
        if never_existed || !self.index.is_watched(&name) {
            return;
        }

        let previous_session = self.last_reports.remove(&name).and_then(|report| report.session);
        if previous_session != session {
            self.forget_session(&name, previous_session.as_ref());
            if let Some(session) = &session {
                self.by_session.entry(session.clone()).or_default().insert(name.clone());
            }
        }

        let progress = Progress::of(&record);
        for feed in self.index.feeds_of(&name) {
            feed.state(record.clone());
        }
        self.last_reports.insert(name, LastReport { progress, session });
    }

    fn forget_session(&mut self, name: &LeaseName, session: Option<&SessionId>) {
        if let Some(session) = session
            && let Some(leases) = self.by_session.get_mut(session)
        {
            leases.remove(name);
            if leases.is_empty() {
                self.by_session.remove(session);
            }
        }
    }

    /// Marks a lease as damaged, and reports that to its watches, unless the same damage was reported last.
    pub(super) fn report_damage(&mut self, name: &LeaseName, error: &StoreError) {
        let reported_kind = self.damaged.insert(name.clone(), error.kind().clone());
        if reported_kind.as_ref() != Some(error.kind()) {
            for feed in self.index.feeds_of(name) {
                feed.trouble(error.clone());
            }
        }
    }

    /// Reports a refused topic to the watches that need it.
    pub(super) fn report_refusal(&self, topic: &Topic, error: &StoreError) {
        match topic {
            Topic::Leases => {
                for feed in self.index.wildcard_feeds() {
                    feed.trouble(error.clone());
                }
            }
            Topic::Lease(name) => {
                for feed in self.index.feeds_by_name(name) {
                    feed.trouble(error.clone().on(name));
                }
            }
            Topic::Messages(_) | Topic::Session(_) => {}
        }
    }

    /// Reports a failed read to the watches that name an unread lease, and to the watches of all leases.
    pub(super) fn report_unread(&self, error: &StoreError) {
        let feeds = self.unread.iter().flat_map(|name| self.index.feeds_by_name(name));
        for feed in feeds.chain(self.index.wildcard_feeds()) {
            feed.trouble(error.clone());
        }
    }

    /// Reports to all watches that the subscription failed.
    pub(super) fn report_failure(&self, error: &StoreError) {
        for feed in self.index.feeds() {
            feed.trouble(error.clone());
        }
    }
}
