//! Remembers which fences this process has seen in their marks, so that later writes need not wait for that
//! answer.
//!
//! It is only a hint. The server checks every write, and a wrong hint merely raises the mark in the
//! transaction of the work.

use leasehold_core::{Fence, Mark};
use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::atomic::{AtomicU64, Ordering},
};

/// The size of the cache. A mark that shares its slot with another costs a round trip now and then.
const CACHE_SLOTS: u16 = 4096;

static SEEN: [AtomicU64; CACHE_SLOTS as usize] = [const { AtomicU64::new(0) }; CACHE_SLOTS as usize];

/// The fact that a mark has reached a fence.
pub(super) struct KnownFence {
    entry: &'static AtomicU64,
    hash: u64,
}

impl KnownFence {
    pub(super) fn to(fence: Fence, schema: &str, mark: &Mark) -> Self {
        let mut hasher = DefaultHasher::new();
        (schema, mark).hash(&mut hasher);
        let entry = &SEEN[usize::try_from(hasher.finish() % u64::from(CACHE_SLOTS)).unwrap_or_default()];
        fence.get().hash(&mut hasher);
        Self { entry, hash: hasher.finish() }
    }

    pub(super) fn is_known(&self) -> bool {
        self.entry.load(Ordering::Relaxed) == self.hash
    }

    pub(super) fn remember(&self) {
        self.entry.store(self.hash, Ordering::Relaxed);
    }
}
