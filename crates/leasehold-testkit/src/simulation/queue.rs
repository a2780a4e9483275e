//! The event queue of the simulation, ordered by virtual time.

use std::{cmp::Reverse, collections::BinaryHeap};

/// A priority queue of events. Events that are due at the same time keep the order in which they were added.
#[derive(Debug)]
pub(super) struct Queue<T> {
    heap: BinaryHeap<Reverse<Entry<T>>>,
    last_sequence: u64,
}

/// An event, ordered only by its due time and its sequence number, so that `T` need not be `Ord`.
#[derive(Debug)]
struct Entry<T> {
    at: u64,
    sequence: u64,
    event: T,
}

impl<T> PartialEq for Entry<T> {
    fn eq(&self, other: &Self) -> bool {
        (self.at, self.sequence) == (other.at, other.sequence)
    }
}

impl<T> Eq for Entry<T> {}

impl<T> PartialOrd for Entry<T> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> Ord for Entry<T> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.sequence).cmp(&(other.at, other.sequence))
    }
}

impl<T> Queue<T> {
    pub(super) const fn new() -> Self {
        Self { heap: BinaryHeap::new(), last_sequence: 0 }
    }

    /// Schedules `event` for the virtual time `at`, in nanoseconds.
    pub(super) fn add(&mut self, at: u64, event: T) {
        self.last_sequence += 1;
        self.heap.push(Reverse(Entry { at, sequence: self.last_sequence, event }));
    }

    /// Removes and returns the next event with its time, if it is due by `until`.
    pub(super) fn next(&mut self, until: u64) -> Option<(u64, T)> {
        let Reverse(earliest) = self.heap.peek()?;
        if earliest.at > until {
            return None;
        }
        self.heap.pop().map(|Reverse(entry)| (entry.at, entry.event))
    }
}
