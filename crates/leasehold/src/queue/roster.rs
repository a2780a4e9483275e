//! The order of waiters, as this node last read it, and as it has changed since.
//!
//! The id of a waiter begins with four bytes of its queue and four of its own. Its attempts begin with the same eight, so
//! every claim shows which waiter has left, and the others move up without a request.
//!
//! A queue whose waiters miss their turns adds an *extension*: an entry whose id says how long a turn it needs. So only the living get
//! more time, and all nodes know of it. It has the lowest priority, so versions that do not know it do not wait for it.
//!
//! A queue that learns of releases late knows beforehand that it needs a long turn. Its waiters say so in their own ids, which
//! counts as an extension.

use leasehold_core::{AttemptId, Candidacy, Moment, ReplicaId};
use std::{
    collections::{HashMap, HashSet, VecDeque},
    time::Duration,
};

/// The least time that a node has to take its turn before it is passed.
pub(super) const TURN: Duration = Duration::from_millis(100);
/// More nodes than this before a waiter do not make it wait longer for a free lease.
const MAX_NODES: usize = 32;

/// A random id that begins with the first `bytes` of another.
pub(super) fn id_under(parent: AttemptId, bytes: usize) -> AttemptId {
    let mut id = *AttemptId::random().as_bytes();
    id[..bytes].copy_from_slice(&parent.as_bytes()[..bytes]);
    AttemptId::from_bytes(id)
}

const QUEUE_BYTES: usize = 4;
pub(super) const WAITER_BYTES: usize = 8;

fn queue_of(id: AttemptId) -> [u8; QUEUE_BYTES] {
    std::array::from_fn(|at| id.as_bytes()[at])
}

fn waiter_of(id: AttemptId) -> [u8; WAITER_BYTES] {
    std::array::from_fn(|at| id.as_bytes()[at])
}

/// The priority of an extension.
pub(super) const LAST: i32 = i32::MIN;
/// In the id of an extension, this follows the bytes of the queue. Then come the milliseconds.
const EXTENSION: [u8; 6] = *b"extend";

/// The length of the turn, if the entry is an extension.
fn extension_of(entry: &Candidacy) -> Option<Duration> {
    let millis = entry.id.as_bytes()[QUEUE_BYTES..].strip_prefix(&EXTENSION)?.first_chunk()?;
    (entry.priority == LAST).then(|| Duration::from_millis(u16::from_be_bytes(*millis).into()))
}

/// In the id of a waiter that needs a long turn, this follows its own bytes. Then come the milliseconds.
const LONG_TURN: [u8; 3] = *b"trn";

fn long_turn_of(waiter: AttemptId) -> Option<Duration> {
    let millis = waiter.as_bytes()[WAITER_BYTES..].strip_prefix(&LONG_TURN)?.first_chunk()?;
    Some(Duration::from_millis(u16::from_be_bytes(*millis).into()))
}

/// The id with a mark and the milliseconds of a turn, from the byte `at` on.
fn with_turn(id: AttemptId, at: usize, mark: &[u8], turn: Duration) -> AttemptId {
    let millis = u16::try_from(turn.as_millis()).unwrap_or(u16::MAX).to_be_bytes();
    let mut id = *id.as_bytes();
    id[at..].iter_mut().zip(mark.iter().chain(&millis)).for_each(|(to, byte)| *to = *byte);
    AttemptId::from_bytes(id)
}

/// The waiters of other nodes that come first.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ahead {
    pub(super) waiters: usize,
    pub(super) nodes: u32,
    /// The longest turn that one of these nodes has asked for, if that is more than all get.
    pub(super) extension: Duration,
}

#[derive(Debug)]
struct Entry {
    candidacy: Candidacy,
    /// How often it was passed.
    passed: usize,
    /// Until when nobody waits for it. Not for ever, or a waiter that was slow once would starve.
    ignored: Option<Moment>,
    /// The number of the reading since which this node waits for it.
    known_since: u64,
    /// The extension of its queue.
    extension: Option<(Duration, AttemptId)>,
}

#[derive(Debug)]
pub(super) struct Roster {
    /// The ids of this queue's waiters begin like this one.
    id: AttemptId,
    /// The turn that this queue needs, and gives to every other.
    turn: Duration,
    entries: VecDeque<Entry>,
    listed: HashSet<AttemptId>,
    /// Waiters that were served, and until when a reading may still show them.
    served: HashMap<[u8; WAITER_BYTES], Moment>,
    /// Whether another node has shown interest in the lease.
    pub(super) is_contended: bool,
    readings: u64,
    /// The number of the reading on which this node's last turn was given.
    turn_reading: u64,
    /// The longest turn that any node has asked for.
    pub(super) extension: Duration,
}

impl Roster {
    pub(super) fn new(turn: Duration) -> Self {
        let (entries, listed, served) = Default::default();
        Self {
            id: AttemptId::random(),
            turn,
            entries,
            listed,
            served,
            is_contended: false,
            readings: 0,
            turn_reading: 0,
            extension: Duration::ZERO,
        }
    }

    /// A new id for a waiter of this queue.
    pub(super) fn waiter_id(&self) -> AttemptId {
        let id = id_under(self.id, QUEUE_BYTES);
        if self.turn > TURN { with_turn(id, WAITER_BYTES, &LONG_TURN, self.turn) } else { id }
    }

    /// A new id for an extension of this queue.
    pub(super) fn extension_id(&self, turn: Duration) -> AttemptId {
        with_turn(id_under(self.id, QUEUE_BYTES), QUEUE_BYTES, &EXTENSION, turn)
    }

    fn is_ours(&self, id: AttemptId) -> bool {
        queue_of(id) == queue_of(self.id)
    }

    pub(super) fn lists(&self, id: AttemptId) -> bool {
        self.listed.contains(&id)
    }

    /// `waits` tells this queue's waiters from those whose withdrawal is under way.
    pub(super) fn read(&mut self, now: Moment, mut entries: Vec<Candidacy>, waits: &HashSet<AttemptId>) {
        self.served.retain(|_, until| now < *until);
        self.is_contended = entries.iter().any(|entry| !self.is_ours(entry.id));
        // The latest of a queue counts.
        let extension = |entry: &Candidacy| Some((queue_of(entry.id), (extension_of(entry)?, entry.id)));
        let extensions: HashMap<_, _> = entries.iter().filter_map(extension).collect();
        let long_turns = entries.iter().filter_map(|entry| long_turn_of(entry.id));
        self.extension =
            extensions.values().map(|(turn, _)| *turn).chain(long_turns).max().unwrap_or_default();
        entries.retain(|entry| match self.is_ours(entry.id) {
            true => waits.contains(&entry.id),
            false => !self.served.contains_key(&waiter_of(entry.id)) && extension_of(entry).is_none(),
        });
        self.listed = entries.iter().map(|entry| entry.id).filter(|id| self.is_ours(*id)).collect();
        let known = self.entries.drain(..).filter(|entry| entry.ignored.is_none_or(|until| now < until));
        let mut known: HashMap<_, _> = known.map(|entry| (entry.candidacy.id, entry)).collect();
        self.readings += 1;
        for candidacy in entries {
            let extension = extensions.get(&queue_of(candidacy.id)).copied();
            let extension = extension.or_else(|| Some((long_turn_of(candidacy.id)?, candidacy.id)));
            // A new extension shows that the waiter lives, so it is no longer ignored.
            let known = known.remove(&candidacy.id).filter(|entry| entry.extension == extension);
            self.entries.push_back(match known {
                Some(entry) => Entry { candidacy, ..entry },
                None => Entry { candidacy, passed: 0, ignored: None, known_since: self.readings, extension },
            });
        }
    }

    /// One of this queue's waiters asks for the lease now.
    pub(super) const fn turn_given(&mut self) {
        self.turn_reading = self.readings;
    }

    /// Who is before this node's next waiter, if `asking` of its waiters already have their turn. Counts at least to `enough`.
    ///
    /// The node's entries are interchangeable, because a store may list those of one request in any order.
    /// Ignored nodes count if a waiter is behind them: it may not ignore them, and must not be passed while it waits for them.
    pub(super) fn ahead(&self, priority: i32, mut asking: usize, enough: usize) -> Ahead {
        let (mut nodes, mut extension) = (Vec::new(), Duration::ZERO);
        let mut ahead = Ahead { waiters: 0, nodes: 0, extension };
        for entry in self.entries.iter().take_while(|entry| entry.candidacy.priority >= priority) {
            let id = entry.candidacy.id;
            if self.is_ours(id) {
                let Some(fewer) = asking.checked_sub(1) else { break };
                asking = fewer;
                continue;
            }
            if nodes.len() < MAX_NODES && !nodes.contains(&queue_of(id)) {
                nodes.push(queue_of(id));
            }
            let longer = entry.extension.filter(|(turn, _)| *turn > self.turn);
            extension = longer.map_or(extension, |(turn, _)| turn.max(extension));
            if entry.ignored.is_none() {
                ahead = Ahead { waiters: ahead.waiters + 1, nodes: nodes.len() as u32, extension };
                if nodes.len() == MAX_NODES && ahead.waiters >= enough {
                    break;
                }
            }
        }
        ahead
    }

    /// Whether no other node is before this node's next waiter. Ignored ones count, because they can only take a lease that is free.
    pub(super) fn is_first(&self, priority: i32, asking: usize) -> bool {
        let entries = self.entries.iter().take_while(|entry| entry.candidacy.priority >= priority);
        entries.take(asking + 1).all(|entry| self.is_ours(entry.candidacy.id))
    }

    /// Whether the attempt belongs to another node, which has no waiter before the first of this one.
    pub(super) fn overtakes(&self, attempt: AttemptId) -> bool {
        let first = self.position(|entry| queue_of(entry.id) == queue_of(attempt) || self.is_ours(entry.id));
        !self.is_ours(attempt) && first.is_some_and(|first| self.is_ours(self.entries[first].candidacy.id))
    }

    /// An attempt was granted. Its waiter is ignored until `until`, and so are those that have now been passed `passes` times.
    /// One with an extension is passed only by a grant that `has_waited` for so long.
    pub(super) fn record_grant(
        &mut self,
        attempt: AttemptId,
        passes: usize,
        until: Moment,
        has_waited: impl Fn(Duration) -> bool,
    ) {
        if !self.is_ours(attempt) {
            self.is_contended = true;
            self.served.insert(waiter_of(attempt), until);
        }
        let Some(at) = self.position(|entry| waiter_of(entry.id) == waiter_of(attempt)) else { return };
        let first = self.position(|entry| queue_of(entry.id) == queue_of(attempt) || self.is_ours(entry.id));
        // A winner from behind this node's own waiter did not keep the order, so it says nothing about the others.
        let before = first.filter(|first| queue_of(self.entries[*first].candidacy.id) == queue_of(attempt));
        self.entries.remove(at);
        // A waiter that this node learned of during its request has not missed a turn.
        let last = if self.is_ours(attempt) { self.turn_reading } else { self.readings };
        for entry in self.entries.range_mut(..before.unwrap_or(0)).filter(|entry| entry.known_since <= last) {
            entry.passed += 1;
            if entry.extension.map_or(entry.passed >= passes, |(turn, _)| has_waited(turn)) {
                entry.ignored.get_or_insert(until);
            }
        }
    }

    /// A whole term of this replica went unseen, so its first waiter has probably left. Returns whether it had one.
    pub(super) fn probably_served(&mut self, replica: &ReplicaId) -> bool {
        let at = self.position(|entry| entry.replica == *replica && !self.is_ours(entry.id));
        at.and_then(|at| self.entries.remove(at)).is_some()
    }

    /// One of this queue's waiters has left.
    pub(super) fn on_left(&mut self, id: AttemptId) {
        if self.listed.remove(&id)
            && let Some(at) = self.position(|entry| entry.id == id)
        {
            self.entries.remove(at);
        }
    }

    fn position(&self, wanted: impl Fn(&Candidacy) -> bool) -> Option<usize> {
        self.entries.iter().position(|entry| wanted(&entry.candidacy))
    }
}
