//! Carries the refusal of a fencing token back to the node that has acquired it.
//!
//! A permit is `Copy`, so it cannot keep its node alive. It has the number of the node's listener instead.

use crate::{Mark, Stale, sync::lock};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

type Callback = Arc<dyn Fn(&Mark, Stale) + Send + Sync>;

static CALLBACKS: Mutex<BTreeMap<ListenerId, Callback>> = Mutex::new(BTreeMap::new());
static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// Receives refusals until it is dropped.
#[derive(Debug)]
pub struct Listener(ListenerId);

/// Identifies a [`Listener`] in this process. The default identifies none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListenerId(u64);

impl Listener {
    /// Registers `callback`, which must not own the result.
    pub fn new(callback: impl Fn(&Mark, Stale) + Send + Sync + 'static) -> Self {
        let id = ListenerId(NEXT_ID.fetch_add(1, Ordering::Relaxed));
        lock(&CALLBACKS).insert(id, Arc::new(callback));
        Self(id)
    }

    /// Returns the id under which grants report to this listener.
    #[must_use]
    pub const fn id(&self) -> ListenerId {
        self.0
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let callback = lock(&CALLBACKS).remove(&self.0);
        // What the callback owns is dropped without the lock.
        drop(callback);
    }
}

impl ListenerId {
    /// Passes a refusal to the listener, or logs it if there is none.
    pub(crate) fn report(self, mark: &Mark, stale: Stale) {
        let callback = lock(&CALLBACKS).get(&self).cloned();
        match callback {
            Some(callback) => callback(mark, stale),
            None => _ = stale.logged(&mark.resource),
        }
    }
}
