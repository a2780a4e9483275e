//! A process-wide cache of the fencing token that each mark is known to have reached. On a hit, a write need
//! not raise the mark first.
//!
//! A *mark* is the highest fencing token that a resource has accepted for a lease; a [`Mark`] is its key.
//!
//! The cache is only a hint. The server checks every write. After a false hit, the mark is merely raised in
//! the same transaction as the user's statements, instead of in an earlier one. That is harmless only at
//! `READ COMMITTED`, so writes at a higher level leave no entry.

use leasehold_core::{Fence, Mark};
use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::atomic::{AtomicU64, Ordering},
};

/// The size of the cache. A collision between two marks only costs an occasional round trip.
const CACHE_SLOTS: u16 = 4096;

static CACHE: [AtomicU64; CACHE_SLOTS as usize] = [const { AtomicU64::new(0) }; CACHE_SLOTS as usize];

/// The cache entry for one mark, and the hash that it holds once the mark has reached a given token.
pub(super) struct KnownFence {
    entry: &'static AtomicU64,
    hash: u64,
}

impl KnownFence {
    pub(super) fn new(fence: Fence, schema: &str, mark: &Mark) -> Self {
        // The mark alone selects the slot, so that a new token replaces the previous one.
        let mut hasher = DefaultHasher::new();
        (schema, mark).hash(&mut hasher);
        let entry = &CACHE[usize::try_from(hasher.finish() % u64::from(CACHE_SLOTS)).unwrap_or_default()];
        fence.get().hash(&mut hasher);
        Self { entry, hash: hasher.finish() }
    }

    /// Whether this process has already seen the mark accept this token.
    pub(super) fn is_known(&self) -> bool {
        self.entry.load(Ordering::Relaxed) == self.hash
    }

    /// Records whether the next write under this token may rely on the cache.
    pub(super) fn set(&self, is_known: bool) {
        self.entry.store(if is_known { self.hash } else { 0 }, Ordering::Relaxed);
    }
}
