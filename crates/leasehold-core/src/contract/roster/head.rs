//! What a queue needs of its store so that it can sleep: the head of a roster, and wake-ups.
//! [`driver::head`](crate::driver::head) defines both.

use super::Candidacy;
use crate::{AttemptId, Inbox, driver::head::end_of_head};
use std::collections::HashSet;
use tokio::sync::broadcast::{self, error::RecvError};

/// How many nodes at the front of a roster stay awake, for each lease that they wait for. Each node is
/// therefore woken this often before its turn, and a lost wake-up costs nothing.
pub const NODES_AWAKE: usize = 4;

/// The bytes with which the ids of all entries of one queue begin.
pub type QueuePrefix = [u8; 4];

/// The end of the id of an exclusive waiter whose node can be woken. This is a stored format.
const WAKEABLE_SUFFIX: [u8; 3] = *b"zzz";

#[doc(hidden)]
impl AttemptId {
    /// Marks this id as that of a waiter which can be woken, and wakes others when it leaves.
    #[must_use]
    pub fn into_wakeable(self) -> Self {
        let mut bytes = *self.as_bytes();
        let start = bytes.len() - WAKEABLE_SUFFIX.len();
        bytes[start..].copy_from_slice(&WAKEABLE_SUFFIX);
        Self::from_bytes(bytes)
    }

    /// Returns whether this id is [marked](Self::into_wakeable).
    #[must_use]
    pub fn is_wakeable(&self) -> bool {
        self.as_bytes().ends_with(&WAKEABLE_SUFFIX)
    }

    /// Returns the bytes that identify the queue, if this is the id of a queue's entry or attempt.
    #[must_use]
    pub fn queue_prefix(&self) -> QueuePrefix {
        std::array::from_fn(|offset| self.as_bytes()[offset])
    }
}

/// A roster, from which the wakeable waiters that are far back may be missing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RosterHead {
    /// The entries, in the order of [`rank`](super::rank).
    pub candidacies: Vec<Candidacy>,
    /// What was left out, if anything.
    pub tail: Option<Tail>,
}

/// The wakeable waiters behind the head of a roster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tail {
    /// The priority of the first.
    pub priority: i32,
    /// The number of their entries.
    pub length: usize,
}

impl From<Vec<Candidacy>> for RosterHead {
    fn from(candidacies: Vec<Candidacy>) -> Self {
        Self { candidacies, tail: None }
    }
}

impl RosterHead {
    /// Returns how many wakeable nodes wait. Each entry of the tail counts as one.
    #[must_use]
    pub fn wakeable_nodes(&self) -> usize {
        let listed: HashSet<_> = self.wakeable().map(|entry| entry.id.queue_prefix()).collect();
        listed.len() + self.tail.map_or(0, |tail| tail.length)
    }

    /// Moves the wakeable entries behind the first `nodes` to the tail, as a store would.
    pub fn cut(&mut self, nodes: usize) {
        let Some(end) = end_of_head(self.wakeable().map(|entry| entry.id.queue_prefix()), nodes) else {
            return;
        };
        let omitted: HashSet<AttemptId> = self.wakeable().skip(end).map(|entry| entry.id).collect();
        let length = omitted.len() + self.tail.map_or(0, |tail| tail.length);
        let priority = self.wakeable().nth(end).map(|first| first.priority);
        self.tail = priority.map(|priority| Tail { priority, length });
        self.candidacies.retain(|entry| !omitted.contains(&entry.id));
    }

    fn wakeable(&self) -> impl Iterator<Item = &Candidacy> {
        self.candidacies.iter().filter(|entry| entry.id.is_wakeable())
    }
}

/// What a store tells sleeping queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WakeUp {
    /// A queue has moved up.
    Near {
        /// The queue.
        queue: QueuePrefix,
        /// It is among this many nodes at the front.
        nodes: usize,
    },
    /// Any queue may have missed a wake-up.
    Missed,
}

/// The wake-ups for one client of a store. The first is [`WakeUp::Missed`].
#[derive(Debug)]
pub struct WakeUps {
    /// Receives nothing, but keeps the store subscribed.
    pub(crate) inbox: Inbox,
    pub(crate) wake_up_rx: broadcast::Receiver<WakeUp>,
}

impl WakeUps {
    /// Receives the next wake-up, or `None` once the store is closed. Cancel safe.
    pub async fn next(&mut self) -> Option<WakeUp> {
        loop {
            tokio::select! {
                biased;
                received = self.wake_up_rx.recv() => return match received {
                    Ok(wake_up) => Some(wake_up),
                    Err(RecvError::Lagged(_)) => Some(WakeUp::Missed),
                    Err(RecvError::Closed) => None,
                },
                message = self.inbox.next() => drop(message?),
            }
        }
    }
}
