//! The states of idle entities, for all shards of one kind in this process.
//!
//! Each entry belongs to one term, so a shard that comes back reads its entities again. The entries of ended terms are never
//! used, and so are the first to go.

use crate::{database::State, turn::Memo};
use hashlink::LinkedHashMap;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// The number of a term in this process, and a key.
pub(crate) type CacheKey = (u64, Arc<str>);

#[derive(Debug, Clone, Copy)]
pub(crate) struct CacheLimits {
    pub(crate) entities: usize,
    pub(crate) bytes: usize,
    pub(crate) idle: Duration,
}

pub(crate) struct Cache {
    limits: CacheLimits,
    /// The least recently used first.
    entries: LinkedHashMap<CacheKey, (State, Option<Box<Memo>>, Instant)>,
    bytes: usize,
    /// The JSON of the states that are also kept as values. A value can be several times as large.
    parsed_bytes: usize,
}

impl Cache {
    pub(crate) fn new(limits: CacheLimits) -> Self {
        Self { limits, entries: LinkedHashMap::new(), bytes: 0, parsed_bytes: 0 }
    }

    pub(crate) fn take(&mut self, key: &CacheKey) -> Option<(State, Option<Box<Memo>>)> {
        let (state, memo, _) = self.entries.remove(key)?;
        self.bytes -= size(key, &state);
        self.parsed_bytes -= parsed_size(&state, memo.as_deref());
        Some((state, memo))
    }

    /// The key must not be in the cache.
    pub(crate) fn put(&mut self, key: CacheKey, state: State, mut memo: Option<Box<Memo>>) {
        let room_for_values = (self.limits.bytes / 8).max((self.limits.bytes - self.bytes) / 2);
        if let Some(memo) = &mut memo
            && self.parsed_bytes + state.json.len() > room_for_values
        {
            memo.entity = None;
        }
        self.parsed_bytes += parsed_size(&state, memo.as_deref());
        self.bytes += size(&key, &state);
        self.entries.insert(key, (state, memo, Instant::now()));
        while self.entries.len() > self.limits.entities || self.bytes > self.limits.bytes {
            self.evict();
        }
    }

    /// Forgets the entities that have been idle for too long. Returns the number and the size of the others.
    pub(crate) fn expire(&mut self) -> (usize, usize) {
        let now = Instant::now();
        while self.entries.front().is_some_and(|(_, (.., used))| now - *used >= self.limits.idle) {
            self.evict();
        }
        (self.entries.len(), self.bytes)
    }

    fn evict(&mut self) {
        if let Some(key) = self.entries.front().map(|(key, _)| key.clone()) {
            self.take(&key);
        }
    }
}

fn parsed_size(state: &State, memo: Option<&Memo>) -> usize {
    if memo.is_some_and(|memo| memo.entity.is_some()) { state.json.len() } else { 0 }
}

fn size((_, key): &CacheKey, state: &State) -> usize {
    key.len() + state.json.len()
}
