//! Assigns entries in the *roster*, the store's list of waiters, to the exclusive callers of a queue.
//!
//! A *turn* is the right to hold the lease once, at an entry's position. Each caller adds a turn to an entry,
//! and removes one when it leaves. The callers use the turns in order. An entry gains further turns only in a
//! long or congested queue. That keeps the roster short enough for every caller to read it.
//!
//! Priorities, and the order within a node, stay exact. Between nodes, shared entries loosen the order. A
//! caller with `m` waiters of its priority ahead waits for at most:
//!
//! | the queue | holds | entries for each node and priority |
//! |---|---|---|
//! | has fewer than 128 waiters | `m` | one for each waiter |
//! | is longer | `m + m/63` | 64 to 128, or a few hundred after a sudden burst |
//! | is congested, at any length | about `1.5 m` | about four |
//!
//! The overtaking that any queue allows comes on top, and the bounds do not hold for a semaphore of which
//! several places become free at once. If a caller gives up during its request, the node's next caller can
//! inherit that request, and so overtake the waiters of other nodes.
//!
//! Callers ahead that give up may not shorten the wait in a long or congested queue. So under a lasting
//! overload, the limited waits of a quiet node fail more often than those of a busy one. `leasehold status`
//! counts entries, and not callers.

use super::{id, key::Key, small_map::SmallMap};
use leasehold_core::AttemptId;

/// Limits an entry to `waiters / PARTS` turns: 10 turns if 640 callers wait.
///
/// This bounds unfairness. A caller that is added to an existing entry overtakes the waiters that other nodes
/// have listed after that entry. Only the newest entry of each node grows, so a caller with `n` waiters ahead
/// is overtaken by at most `n / (PARTS - 1)` later callers.
const PARTS: usize = 64;
/// The queue length at which an entry can first hold two turns, so that the order is no longer strictly FIFO.
pub(super) const LONG_QUEUE: usize = 2 * PARTS;
/// Replaces [`PARTS`] in a *congested* queue, whose callers keep giving up while its roster is costly to
/// read.
const CONGESTED_PARTS: usize = 3;
/// The number of entries per priority to which a congested queue shrinks as callers give up.
const CONGESTED_ENTRIES: usize = CONGESTED_PARTS + 1;

/// Identifies an entry by the key and the id of the caller that opened it. In the result of
/// [`Turns::begin_use`], `id` may instead be derived from that id.
#[derive(Debug, Clone, Copy)]
pub(super) struct EntryName {
    pub(super) key: Key,
    pub(super) id: AttemptId,
}

/// A roster entry of this queue, which has at least one turn.
#[derive(Debug)]
struct Entry {
    id: AttemptId,
    turns: usize,
    /// How many of its turns have a request under way.
    in_use: usize,
}

/// The callers of one priority.
#[derive(Debug, Default, Clone, Copy)]
struct Line {
    waiters: usize,
    /// The only entry that may grow.
    newest: Option<Key>,
}

/// The turns of a queue's exclusive callers, grouped into roster entries.
#[derive(Debug, Default)]
pub(super) struct Turns {
    /// The entries, by the key of the caller that opened each.
    entries: SmallMap<Key, Entry>,
    /// The lines, by priority.
    lines: SmallMap<i32, Line>,
    /// The number of turns in all entries, which equals the number of exclusive callers.
    count: usize,
}

impl Turns {
    /// Adds the turn of a new caller. If that opens an entry, it has the caller's key and id.
    pub(super) fn add(&mut self, key: Key, id: AttemptId, is_congested: bool) {
        let parts = if is_congested { CONGESTED_PARTS } else { PARTS };
        self.count += 1;
        let mut line = self.lines.get(&key.priority()).copied().unwrap_or_default();
        line.waiters += 1;
        match line.newest.and_then(|newest| self.entries.get_mut(&newest)) {
            Some(entry) if entry.in_use == 0 && entry.turns < line.waiters / parts => entry.turns += 1,
            _ => {
                line.newest = Some(key);
                self.entries.insert(key, Entry { id, turns: 1, in_use: 0 });
            }
        }
        self.lines.insert(key.priority(), line);
    }

    /// Stops the newest entry from growing, so that later callers are listed behind a caller for shared
    /// access that has just arrived.
    pub(super) fn close_newest(&mut self, priority: i32) {
        if let Some(line) = self.lines.get_mut(&priority) {
            line.newest = None;
        }
    }

    pub(super) const fn count(&self) -> usize {
        self.count
    }

    /// Returns whether the caller with this key has opened an entry that still exists.
    pub(super) fn has_entry(&self, key: Key) -> bool {
        self.entries.get(&key).is_some()
    }

    /// Returns the ids of all entries.
    pub(super) fn ids(&self) -> impl Iterator<Item = AttemptId> {
        self.entries.values().map(|entry| entry.id)
    }

    /// Reserves the first free turn for a request. Returns its entry's key, and the id from which to derive
    /// attempt ids. Only the last turn uses the entry's own id, because other nodes stop waiting for an entry
    /// once they see its id in a claim.
    pub(super) fn begin_use(&mut self, priority: i32) -> EntryName {
        let key = self.first_free(priority);
        let entry = self.entries.get_mut(&key).expect("the entry was just found");
        entry.in_use += 1;
        let is_last_turn = entry.in_use == entry.turns;
        let id = if is_last_turn { entry.id } else { id::of_earlier_turn(entry.id) };
        EntryName { key, id }
    }

    /// Frees the turn that [`Self::begin_use`] has reserved.
    pub(super) fn end_use(&mut self, entry: Key) {
        if let Some(entry) = self.entries.get_mut(&entry) {
            entry.in_use -= 1;
        }
    }

    /// Returns the position of the turn to remove when a caller gives up and the others move up. Normally
    /// that is the last turn. A congested queue first empties its surplus entries, and then avoids emptying
    /// any, to save writes.
    pub(super) fn turn_to_return(&self, priority: i32, is_congested: bool) -> Key {
        let last = Key::last(priority);
        if !is_congested {
            return last;
        }
        let newest_first = || self.free_up_to(last).rev();
        let has_surplus_entries = newest_first().nth(CONGESTED_ENTRIES).is_some();
        let choice = if has_surplus_entries {
            // Shrink the smallest entry, but spare the newest, which may still grow.
            newest_first().skip(1).min_by_key(|key| self.entries[key].turns)
        } else {
            newest_first().find(|key| self.entries[key].turns > 1)
        };
        choice.unwrap_or(last)
    }

    /// Removes the last free turn up to `position`, or else the first. Returns its entry if that is now
    /// empty.
    pub(super) fn remove(&mut self, position: Key) -> Option<EntryName> {
        if self.count == 1 {
            // Every uncontended hold comes here, and needs no search.
            let (key, entry) = std::mem::take(self).entries.pop_first()?;
            return Some(EntryName { key, id: entry.id });
        }
        let priority = position.priority();
        let last_free = self.free_up_to(position).next_back();
        let key = last_free.unwrap_or_else(|| self.first_free(priority));

        self.count -= 1;
        let line = self.lines.get_mut(&priority).expect("each turn is counted in a line");
        line.waiters -= 1;
        if line.waiters == 0 {
            self.lines.remove(&priority);
        }
        let entry = self.entries.get_mut(&key).expect("the entry was just found");
        entry.turns -= 1;
        if entry.turns > 0 {
            return None;
        }
        self.entries.remove(&key).map(|entry| EntryName { key, id: entry.id })
    }

    /// Returns the oldest entry of this priority that has a free turn. Panics if there is none.
    fn first_free(&self, priority: i32) -> Key {
        self.free_up_to(Key::last(priority)).next().expect("each waiter without a request has a free turn")
    }

    /// Returns the entries with a free turn that have the priority of `position` and are not behind it,
    /// oldest first.
    fn free_up_to(&self, position: Key) -> impl DoubleEndedIterator<Item = Key> {
        let entries = self.entries.range(Key::new(position.priority(), 0)..=position);
        entries.filter(|(_, entry)| entry.in_use < entry.turns).map(|(key, _)| *key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_count_is_bounded_regardless_of_queue_length() {
        for waiters in [2_000, 20_000] {
            let mut turns = Turns::default();
            for arrival in 1..3 * waiters {
                turns.add(Key::new(0, arrival), AttemptId::from_bytes([1; 16]), false);
                if arrival > waiters {
                    let used = turns.begin_use(0);
                    turns.end_use(used.key);
                    let is_entry_removed = turns.remove(used.key).is_some();
                    assert_eq!(
                        used.id.as_bytes() == &[1; 16],
                        is_entry_removed,
                        "only the last turn names its entry"
                    );
                }
            }
            // Expect about `PARTS` entries, plus a partly filled one at each end.
            assert!(turns.ids().count() <= 66, "{} entries for {waiters}", turns.ids().count());
        }
    }
}
