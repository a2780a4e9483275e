//! Counts the requests that seem to be in the store's queue.
//!
//! A queue delays all requests. So one that a much later request has *overtaken* has a cause of its own, such
//! as a slow shard of the store. It takes no room from the others, and its end says nothing about the load.

use std::collections::VecDeque;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Window {
    /// When each request was sent, from the oldest that still counts. `None` for one that has ended.
    sent_at: VecDeque<Option<Instant>>,
    /// The number of the first of them.
    first: u64,
    len: usize,
}

impl Window {
    /// Returns how many requests have neither ended nor been overtaken.
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// Returns the number that the next request will have.
    pub(super) fn next_number(&self) -> u64 {
        self.first + self.sent_at.len() as u64
    }

    pub(super) fn push(&mut self, now: Instant) {
        self.sent_at.push_back(Some(now));
        self.len += 1;
    }

    /// Ends a request. Returns `false` if it was overtaken.
    pub(super) fn end(&mut self, now: Instant, number: u64, has_succeeded: bool) -> bool {
        let Some(index) = number.checked_sub(self.first) else { return false };
        let sent_at = self.sent_at[index as usize].take().expect("a request ends once");
        self.len -= 1;
        // The others are overtaken if they have taken over twice as long already.
        let is_overtaken = |other: Instant| has_succeeded && sent_at - other > now - sent_at;
        while let Some(other) = self.sent_at.pop_front_if(|other| other.is_none_or(is_overtaken)) {
            self.first += 1;
            self.len -= usize::from(other.is_some());
        }
        debug_assert_eq!(self.len == 0, self.sent_at.is_empty(), "the first request counts");
        true
    }
}
