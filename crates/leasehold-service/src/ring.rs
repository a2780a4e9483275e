//! The latest items of a sequence. Each reader has its own position, so the writer never waits.

use std::collections::VecDeque;
use tokio::sync::watch;

/// What an item counts for, besides its own bytes.
const OVERHEAD: usize = 64;

pub(crate) struct Ring<T> {
    state: watch::Sender<State<T>>,
    max_bytes: usize,
}

struct State<T> {
    items: VecDeque<(T, usize)>,
    first: u64,
    bytes: usize,
    is_closed: bool,
}

impl<T> State<T> {
    fn end(&self) -> u64 {
        self.first + self.items.len() as u64
    }
}

impl<T: Clone> Ring<T> {
    pub(crate) fn new(max_bytes: usize) -> Self {
        let state = State { items: VecDeque::new(), first: 0, bytes: 0, is_closed: false };
        Self { state: watch::Sender::new(state), max_bytes }
    }

    /// The position of the next item.
    pub(crate) fn end(&self) -> u64 {
        self.state.borrow().end()
    }

    /// Adds items with their sizes, unless the ring is closed. The latest item is kept whatever its size.
    pub(crate) fn push(&self, items: impl IntoIterator<Item = (T, usize)>) -> bool {
        self.state.send_if_modified(|state| {
            if state.is_closed {
                return false;
            }
            for (item, size) in items {
                state.bytes += size + OVERHEAD;
                while state.bytes > self.max_bytes
                    && let Some((_, freed)) = state.items.pop_front()
                {
                    state.bytes -= freed;
                    state.first += 1;
                }
                state.items.push_back((item, size + OVERHEAD));
            }
            true
        })
    }

    /// Whether a reader waits for the next item.
    pub(crate) fn is_awaited(&self) -> bool {
        self.state.receiver_count() > 0
    }

    pub(crate) fn close(&self) {
        self.state.send_modify(|state| state.is_closed = true);
    }

    /// Waits for the item at `from`. Returns about `bytes` of items from there on, or from the oldest that is left, and the
    /// position of the first. No items mean that the ring is closed.
    pub(crate) async fn read(&self, from: u64, bytes: usize) -> (u64, Vec<T>) {
        let _ = self.state.subscribe().wait_for(|state| state.end() > from || state.is_closed).await;
        let state = self.state.borrow();
        let first = from.clamp(state.first, state.end());
        let mut taken = 0;
        let items = state.items.range((first - state.first) as usize..).map_while(|(item, size)| {
            let has_room = taken < bytes;
            taken += size;
            has_room.then(|| item.clone())
        });
        (first, items.collect())
    }
}
