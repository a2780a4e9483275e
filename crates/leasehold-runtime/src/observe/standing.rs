//! A bounded, ordered stream of *standings*: the states of a term's lease, such as held, in jeopardy, or
//! lost.
//!
//! A *term* is one uninterrupted holding of a lease, and is *in jeopardy* while its renewals fail or are
//! late. The sender never waits for the reader. Instead, it merges consecutive standings of a running term,
//! and drops the oldest standing when the queue is full.

use leasehold_core::{Fence, Standing, internal::sync::lock};
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard},
};
use tokio::sync::Notify;

/// How many unread standings are kept. Older ones are dropped, and the reader learns how many.
const MAX_UNREAD: usize = 1_024;

/// A standing together with its term, as returned by [`Standings::next`].
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Stood {
    /// The fencing token of the term.
    pub fence: Fence,
    /// The state of the term's lease, such as held or lost.
    pub standing: Standing,
    /// How many standings were dropped since the previous read, because the queue was full. Usually 0. Merged
    /// standings do not count.
    pub skipped: u64,
}

/// An ordered stream of the standings of one lease or election.
///
/// A slow reader sees only the latest of a term's consecutive `Held` and `Jeopardy` standings. It sees every
/// `Lost` and each step of a handoff, unless it falls more than 1,024 standings behind (see
/// [`Stood::skipped`]). No `Held` or `Jeopardy` of a term follows its `Lost`. A slow reader does not delay
/// renewals.
#[derive(Debug)]
pub struct Standings {
    shared: Arc<Shared>,
}

/// The sending half of [`Standings`]. The stream ends when the last clone is dropped.
#[derive(Debug, Clone)]
pub(crate) struct StandingFeed(Arc<CloseOnDrop>);

/// The state that both halves of the stream share.
#[derive(Debug, Default)]
struct Shared {
    // A std mutex: it is never held across an await.
    queue: Mutex<Queue>,
    /// Wakes the reader when a standing is queued or the stream is closed.
    changed: Notify,
}

/// The buffer between the feeds and the reader.
#[derive(Debug, Default)]
struct Queue {
    /// The unread standings, oldest first.
    unread: VecDeque<Stood>,
    /// How many standings were dropped since the last read.
    skipped: u64,
    closed: bool,
    /// The fencing token of the latest term that was lost.
    last_lost_fence: Option<Fence>,
}

/// Closes the stream on drop.
#[derive(Debug)]
struct CloseOnDrop(Arc<Shared>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.queue().closed = true;
        self.0.changed.notify_one();
    }
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        lock(&self.queue)
    }
}

impl Standings {
    /// Creates an empty stream, and returns its sending and receiving halves.
    pub(crate) fn open() -> (StandingFeed, Self) {
        let shared = Arc::new(Shared::default());
        (StandingFeed(Arc::new(CloseOnDrop(shared.clone()))), Self { shared })
    }

    /// Takes all unread standings.
    pub(crate) fn take_unread(&mut self) -> Vec<Stood> {
        let mut queue = self.shared.queue();
        let mut unread = Vec::from(std::mem::take(&mut queue.unread));
        if let Some(first) = unread.first_mut() {
            first.skipped = std::mem::take(&mut queue.skipped);
        }
        unread
    }

    /// Waits for the next standing. Returns `None` once the lease or election is over and all standings have
    /// been read. Cancel safe.
    pub async fn next(&mut self) -> Option<Stood> {
        loop {
            {
                let mut queue = self.shared.queue();
                if let Some(mut entry) = queue.unread.pop_front() {
                    entry.skipped = std::mem::take(&mut queue.skipped);
                    return Some(entry);
                }
                if queue.closed {
                    return None;
                }
            }
            self.shared.changed.notified().await;
        }
    }
}

impl StandingFeed {
    /// Queues a standing of the term with the token `fence`. Never waits for the reader.
    ///
    /// A `Held` or `Jeopardy` is discarded if this term or a later one was lost.
    pub(crate) fn send(&self, fence: Fence, standing: Standing) {
        let CloseOnDrop(shared) = &*self.0;
        let mut queue = shared.queue();
        // A late standing would make a lost term look held again.
        let is_term_over = queue.last_lost_fence.is_some_and(|lost_fence| fence <= lost_fence);
        if is_term_over && is_replaceable(&standing) {
            return;
        }
        if matches!(standing, Standing::Lost { .. }) {
            queue.last_lost_fence = queue.last_lost_fence.max(Some(fence));
        }

        let replaces_last = is_replaceable(&standing)
            && queue.unread.back().is_some_and(|last| last.fence == fence && is_replaceable(&last.standing));
        if replaces_last {
            // Merged, because only the latest standing of a term in progress matters.
            queue.unread.pop_back();
        } else if queue.unread.len() >= MAX_UNREAD {
            queue.unread.pop_front();
            queue.skipped += 1;
        }
        if queue.unread.capacity() == 0 {
            // Most terms have two: `Held`, and then `Lost`.
            queue.unread.reserve_exact(2);
        }
        queue.unread.push_back(Stood { fence, standing, skipped: 0 });
        drop(queue);
        shared.changed.notify_one();
    }
}

/// Returns whether a later standing of the same term may replace this one.
const fn is_replaceable(standing: &Standing) -> bool {
    matches!(standing, Standing::Held { .. } | Standing::Jeopardy { .. })
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_core::{LostCause, Moment};

    fn held(n: u64) -> Standing {
        Standing::Held { until: Moment::from_nanos(n) }
    }

    #[tokio::test]
    async fn merges_held_updates_but_keeps_every_loss() {
        let (feed, mut standings) = Standings::open();
        for term in 1..=3 {
            let fence = Fence::new(term).unwrap();
            for n in 0..100 {
                feed.send(fence, held(n));
            }
            feed.send(fence, Standing::Lost { cause: LostCause::Expired });
        }
        drop(feed);
        let mut seen = Vec::new();
        while let Some(entry) = standings.next().await {
            seen.push((entry.fence.get(), entry.standing));
        }
        let lost = Standing::Lost { cause: LostCause::Expired };
        let term = |n| [(n, held(99)), (n, lost.clone())];
        assert_eq!(seen, [term(1), term(2), term(3)].concat());
    }

    #[tokio::test]
    async fn reports_entries_skipped_on_overflow() {
        let (feed, mut standings) = Standings::open();
        for term in 1..=(MAX_UNREAD as u64 + 7) {
            feed.send(Fence::new(term).unwrap(), Standing::Lost { cause: LostCause::Expired });
        }
        let first = standings.next().await.unwrap();
        assert_eq!((first.fence.get(), first.skipped), (8, 7));
        assert_eq!(standings.next().await.unwrap().skipped, 0);
    }
}
