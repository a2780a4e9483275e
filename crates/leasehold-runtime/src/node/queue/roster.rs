//! A queue's cached copy of the roster, which orders the waiters of all nodes.
//!
//! Between reads, the copy is updated from the grants that the queue observes. A waiter that misses its
//! window (its time to take a free lease) may have crashed, and is *ignored* for a while.
//!
//! A *place* is a plain lease or one lease of a semaphore, and a *sharer* is a waiter for shared access. In a
//! long queue, one entry stands for several callers of a node, each of which has one *turn*.

use super::{
    choice::Access,
    id::{self, QueueId, WaiterId},
};
use leasehold_core::{AttemptId, Candidacy, Moment, ReplicaId, internal::roster::RosterHead};
use std::{
    collections::{HashMap, HashSet, VecDeque},
    time::Duration,
};

/// The maximum number of nodes ahead whose windows a waiter respects.
const MAX_NODES: usize = 32;
/// For how many windows a waiter is ignored after it has missed its own.
const IGNORED_WINDOWS: u32 = 10;
/// How often a semaphore's waiter must be overtaken before it is ignored. Waiters ask for different places
/// concurrently, so some overtaking happens by chance. This also limits how often the waiter of a plain lease
/// is excused because the winner has not heeded its extension.
const OVERTAKES_BEFORE_IGNORING: usize = 3;

/// A summary of the other nodes' waiters that are ahead of a local waiter.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Ahead {
    pub(super) waiters: usize,
    pub(super) nodes: u32,
    /// The longest window that one of these nodes has asked for, or zero if none exceeds the default.
    pub(super) extension: Duration,
}

/// A grant, to any node, that this queue has observed.
#[derive(Debug, Clone, Copy)]
pub(super) struct SeenGrant {
    pub(super) attempt: AttemptId,
    pub(super) is_shared: bool,
    /// Whether the queue sees this term for the first time.
    pub(super) is_new: bool,
    /// How many places there are.
    pub(super) places: usize,
    /// For how long the place had been free.
    pub(super) idle: Duration,
    /// The longest time for which this queue's first waiter leaves a free place to others.
    pub(super) max_yield_time: Duration,
}

/// A node's request for a longer window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Extension {
    window: Duration,
    /// Distinguishes a new request from the previous one.
    id: AttemptId,
}

/// A waiter's entry, with the evidence of whether that waiter is still alive.
#[derive(Debug)]
struct Entry {
    candidacy: Candidacy,
    extension: Option<Extension>,
    /// How many grants have gone to waiters behind this one since it was added or reset.
    times_overtaken: usize,
    /// Whether the waiter was overtaken since its last grant. Unlike that count, this outlasts a reset.
    was_overtaken: bool,
    /// For how long the lease had been free before those grants, in all.
    unused_time: Duration,
    /// Until when the waiter is ignored. Without this limit, a waiter that was slow once would starve.
    ignored_until: Option<Moment>,
    /// The sequence number of the read that added this entry, or last reset it.
    first_read: u64,
}

impl Entry {
    fn queue(&self) -> QueueId {
        QueueId::of(self.candidacy.id)
    }

    /// Returns whether a grant to a later waiter counts as overtaking this one. `has_kept_order` is false if
    /// the winner also stood behind the local queue's waiter.
    fn is_overtaken(&self, grant: &SeenGrant, has_kept_order: bool) -> bool {
        // A sharer can still join a shared term.
        if grant.is_shared && self.candidacy.id.is_shared() {
            return false;
        }
        // A winner out of order may have given nobody a window, so it counts only against a waiter that has
        // been excused before. Otherwise, impatient callers could starve this queue behind a crashed node.
        let was_excused = grant.places == 1 && self.times_overtaken > 0;
        has_kept_order || was_excused
    }

    /// Returns whether the grant that has just overtaken this waiter shows that it has missed its window.
    fn has_missed_window(&self, grant: &SeenGrant) -> bool {
        // Half of the window is enough, because nodes see the same events at different times.
        let has_had_time = |window: Duration| grant.idle >= grant.max_yield_time.min(window / 2);
        match self.extension {
            Some(extension) if grant.places > 1 => has_had_time(extension.window),
            // The winner may not have read the extension's entry yet. If this node ignored the waiter for
            // that, its own next grant would make the winner do the same, and the extension would be lost.
            Some(extension) if extension.id != self.candidacy.id => {
                has_had_time(extension.window) || self.times_overtaken >= OVERTAKES_BEFORE_IGNORING
            }
            // Otherwise nobody is overtaken by chance at a single place.
            _ => self.times_overtaken >= grant.places.min(OVERTAKES_BEFORE_IGNORING),
        }
    }
}

/// The waiters of all nodes in their order, as of the last read and the grants observed since.
#[derive(Debug)]
pub(super) struct Roster {
    local_queue: QueueId,
    /// The default window that this queue gives to other nodes.
    window: Duration,
    entries: VecDeque<Entry>,
    /// This queue's waiters that the last read has shown.
    listed: HashSet<AttemptId>,
    /// The waiters of other nodes that have been granted the lease. Their entries may linger in the store, so
    /// reads skip each of them until the given time.
    served: HashMap<WaiterId, Moment>,
    is_contended: bool,
    /// How many waiters' entries the last read has shown or left out.
    pub(super) length: usize,
    /// The longest window that any node has asked for, or zero.
    longest_extension: Duration,
    /// How many reads have been applied, which is also the number of the latest one.
    reads: u64,
    /// The number of the read on which this queue has made its last offer.
    read_of_last_offer: u64,
}

impl Roster {
    pub(super) fn new(local_queue: QueueId, window: Duration) -> Self {
        Self {
            local_queue,
            window,
            entries: VecDeque::new(),
            listed: HashSet::new(),
            served: HashMap::new(),
            is_contended: false,
            length: 0,
            longest_extension: Duration::ZERO,
            reads: 0,
            read_of_last_offer: 0,
        }
    }

    /// Returns whether another node has shown interest in the lease.
    pub(super) const fn is_contended(&self) -> bool {
        self.is_contended
    }

    pub(super) const fn has_extensions(&self) -> bool {
        !self.longest_extension.is_zero()
    }

    /// Returns how many entries of this queue the last read has shown.
    pub(super) fn local_entries(&self) -> usize {
        self.listed.len()
    }

    /// Returns how many nodes stand in the head of the roster although they have let their turn pass.
    pub(super) fn overtaken_nodes(&self) -> usize {
        count_wakeable_nodes(self.entries.iter().filter(|entry| entry.was_overtaken))
    }

    /// Returns how many nodes that can be woken are ahead. The arguments are those of [`Self::others_before`].
    pub(super) fn wakeable_nodes_ahead(&self, priority: i32, local_before: usize) -> usize {
        count_wakeable_nodes(self.others_before(priority, local_before))
    }

    /// Returns whether the queue of this attempt has a waiter that can be woken.
    pub(super) fn lists_as_wakeable(&self, attempt: AttemptId) -> bool {
        self.entries
            .iter()
            .any(|entry| entry.queue() == QueueId::of(attempt) && entry.candidacy.id.is_wakeable())
    }

    /// Returns whether the last read has shown this local waiter.
    pub(super) fn lists(&self, waiter: AttemptId) -> bool {
        self.listed.contains(&waiter)
    }

    /// Replaces the copy with a new read. Entries of this queue that are not in `local_waiters` are being
    /// withdrawn, and are skipped. Returns the exclusive entries of other nodes that are gone without a grant
    /// that this queue has seen.
    pub(super) fn on_read(
        &mut self,
        now: Moment,
        RosterHead { candidacies, tail }: RosterHead,
        local_waiters: &HashSet<AttemptId>,
    ) -> Vec<AttemptId> {
        self.reads += 1;
        self.served.retain(|_, until| now < *until);
        self.is_contended = candidacies.iter().any(|entry| QueueId::of(entry.id) != self.local_queue);
        let extensions = latest_extensions(&candidacies);
        self.longest_extension = longest_window(&candidacies, &extensions);

        let mut old_entries: HashMap<_, _> =
            self.entries.drain(..).map(|entry| (entry.candidacy.id, entry)).collect();
        self.listed.clear();
        for candidacy in candidacies {
            let id = candidacy.id;
            if !self.is_waiting(&candidacy, local_waiters) {
                continue;
            }
            if QueueId::of(id) == self.local_queue {
                self.listed.insert(id);
            }
            let long_window = id::window_of_waiter(&candidacy).map(|window| Extension { window, id });
            let extension = extensions.get(&QueueId::of(id)).copied().or(long_window);
            // A waiter gets another chance when it was ignored for long enough, or if a new extension shows
            // that it is alive.
            let is_unchanged = |entry: &Entry| {
                entry.extension == extension && entry.ignored_until.is_none_or(|until| now < until)
            };
            self.entries.push_back(match old_entries.remove(&id) {
                Some(entry) if is_unchanged(&entry) => Entry { candidacy, ..entry },
                old_entry => Entry {
                    candidacy,
                    extension,
                    times_overtaken: 0,
                    was_overtaken: old_entry.is_some_and(|entry| entry.was_overtaken),
                    unused_time: Duration::ZERO,
                    ignored_until: None,
                    first_read: self.reads,
                },
            });
        }
        self.length = self.entries.len() + tail.map_or(0, |tail| tail.length);
        old_entries.into_keys().filter(|id| !id.is_shared() && QueueId::of(*id) != self.local_queue).collect()
    }

    /// Returns whether the entry stands for a waiter that has neither left nor been served.
    fn is_waiting(&self, entry: &Candidacy, local_waiters: &HashSet<AttemptId>) -> bool {
        if QueueId::of(entry.id) == self.local_queue {
            return local_waiters.contains(&entry.id);
        }
        !self.served.contains_key(&WaiterId::of(entry.id)) && id::window_of_extension(entry).is_none()
    }

    /// Records that this queue has let a waiter send its request, based on the latest read.
    pub(super) const fn on_offer(&mut self) {
        self.read_of_last_offer = self.reads;
    }

    /// Returns the other nodes' entries that are ahead of this queue's next waiter. `local_before` is the
    /// number of this queue's own entries that are ahead of that waiter.
    ///
    /// The entries of one queue are interchangeable, because a store may list those of one request in any
    /// order.
    fn others_before(&self, priority: i32, local_before: usize) -> impl Iterator<Item = &Entry> {
        let mut local_seen = 0;
        self.entries
            .iter()
            .take_while(move |entry| {
                local_seen += usize::from(entry.queue() == self.local_queue);
                local_seen <= local_before && entry.candidacy.priority >= priority
            })
            .filter(|entry| entry.queue() != self.local_queue)
    }

    /// Counts the waiters ahead of this queue's next waiter, and may stop counting once it has found `enough`
    /// of them. A sharer does not count other sharers. `local_before` is as in [`Self::others_before`].
    ///
    /// An ignored node still counts if another waiter is behind it, because that waiter may be respecting its
    /// window, and must not be overtaken meanwhile.
    pub(super) fn ahead(&self, priority: i32, local_before: usize, enough: usize, access: Access) -> Ahead {
        let mut ahead = Ahead::default();
        let mut nodes = Vec::new();
        let mut extension = Duration::ZERO;
        for entry in self.others_before(priority, local_before) {
            if nodes.len() < MAX_NODES && !nodes.contains(&entry.queue()) {
                nodes.push(entry.queue());
            }
            if let Some(Extension { window, .. }) = entry.extension
                && window > self.window
            {
                extension = extension.max(window);
            }
            let is_compatible = access.is_shared() && entry.candidacy.id.is_shared();
            if entry.ignored_until.is_none() && !is_compatible {
                ahead = Ahead { waiters: ahead.waiters + 1, nodes: nodes.len() as u32, extension };
                if nodes.len() == MAX_NODES && ahead.waiters >= enough {
                    break;
                }
            }
        }
        ahead
    }

    /// Like [`Self::ahead`], for a sharer, which is blocked by even one exclusive waiter.
    pub(super) fn writers_ahead(&self, priority: i32, local_before: usize) -> Ahead {
        self.ahead(priority, local_before, 1, Access::Shared)
    }

    /// Returns whether no other node is before this queue's next waiter. Ignored waiters count too: they
    /// would never get the lease if it kept being passed on within this node.
    pub(super) fn is_first(&self, priority: i32, local_before: usize) -> bool {
        self.others_before(priority, local_before).next().is_none()
    }

    /// Returns whether an exclusive waiter is before this queue's next one, even one that is ignored.
    pub(super) fn has_exclusive_ahead(&self, priority: i32, local_before: usize) -> bool {
        self.others_before(priority, local_before).any(|entry| !entry.candidacy.id.is_shared())
    }

    /// Returns the replica of the first exclusive waiter, if that waiter has at least this priority.
    pub(super) fn first_exclusive(&self, priority: i32) -> Option<&ReplicaId> {
        let first = self.entries.iter().map(|entry| &entry.candidacy).find(|entry| !entry.id.is_shared())?;
        (first.priority >= priority).then_some(&first.replica)
    }

    /// Returns whether the attempt belongs to another node, which has no waiter before the first of this
    /// queue.
    pub(super) fn is_overtaken_by(&self, attempt: AttemptId) -> bool {
        let winner = QueueId::of(attempt);
        winner != self.local_queue
            && self
                .first_of_local_or(winner)
                .is_some_and(|index| self.entries[index].queue() == self.local_queue)
    }

    /// Consumes the winner's turn, and ignores the overtaken waiters that have missed their windows. A grant
    /// to another node also marks the lease as contended, and is remembered in `served`.
    pub(super) fn on_grant(&mut self, now: Moment, grant: &SeenGrant) {
        let winner = QueueId::of(grant.attempt);
        let until = now.after(self.window.max(self.longest_extension) * IGNORED_WINDOWS);
        if winner != self.local_queue {
            self.is_contended = true;
            self.served.insert(WaiterId::of(grant.attempt), until);
        }

        let Some(overtaken_count) = self.first_of_local_or(winner) else { return };
        let has_kept_order = self.entries[overtaken_count].queue() == winner;
        if grant.is_new && grant.places == 1 && winner != self.local_queue {
            self.add_unused_time(overtaken_count, grant.idle, until);
        }

        let was_applied = self.consume_turn(grant);
        if !was_applied {
            return;
        }

        // Skip the waiters that this queue learned of during its own request, because it gave them no window.
        let last_read = if winner == self.local_queue { self.read_of_last_offer } else { self.reads };
        for entry in self.entries.range_mut(..overtaken_count).filter(|entry| entry.first_read <= last_read) {
            if !entry.is_overtaken(grant, has_kept_order) {
                continue;
            }
            entry.times_overtaken += 1;
            entry.was_overtaken = true;
            if entry.has_missed_window(grant) {
                entry.ignored_until.get_or_insert(until);
            }
        }
    }

    /// Charges the first `count` waiters with a time for which the lease was free, and ignores those whose
    /// windows are then used up. Callers with a short wait can keep each vacancy shorter than a window, and
    /// would otherwise starve this queue behind a crashed node.
    fn add_unused_time(&mut self, count: usize, idle: Duration, until: Moment) {
        for (position, entry) in (1..).zip(self.entries.range_mut(..count)) {
            entry.unused_time += idle;
            let extension = entry.extension.map_or(Duration::ZERO, |extension| extension.window);
            if entry.unused_time >= self.window * position + extension {
                entry.was_overtaken = true;
                entry.ignored_until.get_or_insert(until);
            }
        }
    }

    /// Updates or removes the entry whose turn the grant has used. Returns `false` if there is no such entry,
    /// or if the grant has been applied before.
    fn consume_turn(&mut self, grant: &SeenGrant) -> bool {
        // An attempt carries the id of its entry if it uses the last turn, and a variant of that id
        // otherwise.
        let id_if_last_turn = WaiterId::of(grant.attempt);
        let id_if_earlier_turn = WaiterId::of(id::of_earlier_turn(grant.attempt));
        let is_used =
            |entry: &Entry| [id_if_last_turn, id_if_earlier_turn].contains(&WaiterId::of(entry.candidacy.id));
        let Some(index) = self.entries.iter().position(is_used) else { return false };

        let entry = &mut self.entries[index];
        let has_further_turns = WaiterId::of(entry.candidacy.id) == id_if_earlier_turn;
        let is_local_sharer = grant.is_shared && QueueId::of(grant.attempt) == self.local_queue;
        if has_further_turns {
            if !grant.is_new {
                return false;
            }
            // The grant proves that the entry's node is alive.
            entry.times_overtaken = 0;
            entry.was_overtaken = false;
            entry.unused_time = Duration::ZERO;
            entry.ignored_until = None;
        } else if !is_local_sharer {
            // The entry is used up. That of a local sharer is kept, because further sharers may wait under
            // it.
            self.entries.remove(index);
        }
        true
    }

    /// Removes the first waiter of `replica`, which was probably served by a term that this queue missed.
    /// Returns whether there was such a waiter.
    pub(super) fn on_unseen_term(&mut self, replica: &ReplicaId) -> bool {
        let local_queue = self.local_queue;
        self.remove_first(|entry| entry.candidacy.replica == *replica && entry.queue() != local_queue)
    }

    /// Removes the entry of a local waiter that has left.
    pub(super) fn on_left(&mut self, waiter: AttemptId) {
        // Check for emptiness first, so that the uncontended path avoids hashing the id.
        if !self.listed.is_empty() && self.listed.remove(&waiter) {
            self.remove_first(|entry| entry.candidacy.id == waiter);
        }
    }

    /// Returns the index of the first entry that belongs to this queue or to `other`.
    fn first_of_local_or(&self, other: QueueId) -> Option<usize> {
        self.entries.iter().position(|entry| entry.queue() == self.local_queue || entry.queue() == other)
    }

    /// Removes the first matching entry, and returns whether there was one.
    fn remove_first(&mut self, predicate: impl Fn(&Entry) -> bool) -> bool {
        let Some(index) = self.entries.iter().position(predicate) else { return false };
        self.entries.remove(index).is_some()
    }
}

fn count_wakeable_nodes<'a>(entries: impl Iterator<Item = &'a Entry>) -> usize {
    let wakeable = entries.filter(|entry| entry.candidacy.id.is_wakeable());
    wakeable.map(Entry::queue).collect::<HashSet<_>>().len()
}

/// Returns the longest window that a waiter's id or an extension asks for, or zero if none does.
fn longest_window(candidacies: &[Candidacy], extensions: &HashMap<QueueId, Extension>) -> Duration {
    let waiter_windows = candidacies.iter().filter_map(id::window_of_waiter);
    let extended_windows = extensions.values().map(|extension| extension.window);
    waiter_windows.chain(extended_windows).max().unwrap_or_default()
}

/// Returns the last extension that the roster lists for each queue.
fn latest_extensions(candidacies: &[Candidacy]) -> HashMap<QueueId, Extension> {
    let mut extensions = HashMap::new();
    for entry in candidacies {
        if let Some(window) = id::window_of_extension(entry) {
            extensions.insert(QueueId::of(entry.id), Extension { window, id: entry.id });
        }
    }
    extensions
}
