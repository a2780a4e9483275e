//! An LRU cache of the states of idle entities, for all shards of one kind in this process. It shrinks when
//! keys with work need the memory.
//!
//! Each entry belongs to one *term*, an unbroken period in which this replica leads a shard. Another replica
//! may change the states between two terms, so a new term reads them again. The entries of ended terms are
//! never used, and age out.

use super::{handler::Value, machine::IdleKey};
use crate::{commit::budget::MemoryBudget, shard::Settings};
use hashlink::LinkedHashMap;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// Identifies an entity's state within one term.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct CacheKey {
    /// Identifies the term within this process.
    pub(super) term: u64,
    /// The key of the entity.
    pub(super) entity: Arc<str>,
}

/// How much the cache holds, not counting parsed values.
pub(super) struct CacheSize {
    pub(super) entities: usize,
    pub(super) bytes: usize,
}

/// The smallest state whose parsed value is cached. For a smaller one, the value would cost more memory than
/// it saves time.
const MIN_BYTES_FOR_VALUE: usize = 1 << 10;
/// A parsed value's size is estimated as this multiple of its JSON length, to allow for pointers and spare
/// capacity.
const VALUE_SIZE_FACTOR: usize = 2;

/// The cache. It holds each *state* as JSON, and for large states may also hold the parsed *value*.
pub(super) struct Cache {
    max_entities: usize,
    max_bytes: usize,
    /// The limit on the cache's size plus the memory that active keys have reserved from `budget`.
    memory_limit: usize,
    budget: Arc<MemoryBudget>,
    max_idle_time: Duration,
    /// The cached states, the least recently used first.
    entries: LinkedHashMap<CacheKey, Entry>,
    /// The total size of `entries`, by [`entry_bytes`].
    bytes: usize,
    /// The parsed values of some of these states. They are evicted before any state when memory is short.
    values: LinkedHashMap<CacheKey, CachedValue>,
    /// The total estimated size of `values`.
    value_bytes: usize,
}

struct Entry {
    idle: IdleKey,
    last_used: Instant,
}

struct CachedValue {
    value: Value,
    /// The estimated size of the value.
    bytes: usize,
}

impl Cache {
    pub(super) fn new(settings: &Settings, budget: Arc<MemoryBudget>) -> Self {
        Self {
            max_entities: settings.max_cached,
            max_bytes: settings.max_cached_bytes,
            memory_limit: settings.memory(),
            budget,
            max_idle_time: settings.passivate_after,
            entries: LinkedHashMap::new(),
            bytes: 0,
            values: LinkedHashMap::new(),
            value_bytes: 0,
        }
    }

    /// Removes and returns the state of a key that becomes active, with its parsed value if that is cached.
    /// Also evicts other entries if active keys now need their memory.
    pub(super) fn take(&mut self, key: &CacheKey) -> Option<(IdleKey, Option<Value>)> {
        let taken = self.remove(key);
        self.shrink_to_limits();
        taken
    }

    /// Caches the state of a key that has become idle, and evicts entries as the limits require. The parsed
    /// value is kept only for a large state.
    pub(super) fn put(&mut self, key: CacheKey, idle: IdleKey, value: Option<Value>) {
        debug_assert!(!self.entries.contains_key(&key), "a key takes its state out before it has another");
        if let Some(value) = value
            && may_have_value(&idle)
        {
            let bytes = VALUE_SIZE_FACTOR * idle.state.json.len();
            self.value_bytes += bytes;
            self.values.insert(key.clone(), CachedValue { value, bytes });
        }
        self.bytes += entry_bytes(&key, &idle);
        self.entries.insert(key, Entry { idle, last_used: Instant::now() });
        self.shrink_to_limits();
    }

    /// Evicts the entities that have been idle for too long. Returns the remaining size of the cache.
    pub(super) fn expire(&mut self) -> CacheSize {
        let now = Instant::now();
        while self.entries.front().is_some_and(|(_, oldest)| now - oldest.last_used >= self.max_idle_time) {
            self.evict_oldest();
        }
        CacheSize { entities: self.entries.len(), bytes: self.bytes }
    }

    /// Evicts values, and then states, until the cache is within its limits.
    fn shrink_to_limits(&mut self) {
        let free_memory = self.memory_limit.saturating_sub(self.budget.held());
        let max_bytes = self.max_bytes.min(free_memory);
        while self.bytes + self.value_bytes > max_bytes
            && let Some((_, oldest)) = self.values.pop_front()
        {
            self.value_bytes -= oldest.bytes;
        }
        while self.entries.len() > self.max_entities || self.bytes > max_bytes {
            self.evict_oldest();
        }
    }

    fn evict_oldest(&mut self) {
        if let Some(key) = self.entries.front().map(|(key, _)| key.clone()) {
            self.remove(&key);
        }
    }

    fn remove(&mut self, key: &CacheKey) -> Option<(IdleKey, Option<Value>)> {
        let Entry { idle, .. } = self.entries.remove(key)?;
        self.bytes -= entry_bytes(key, &idle);
        if may_have_value(&idle)
            && let Some(entry) = self.values.remove(key)
        {
            self.value_bytes -= entry.bytes;
            return Some((idle, Some(entry.value)));
        }
        Some((idle, None))
    }
}

/// Whether the state is large enough for its parsed value to be cached.
fn may_have_value(idle: &IdleKey) -> bool {
    idle.state.json.len() >= MIN_BYTES_FOR_VALUE
}

fn entry_bytes(key: &CacheKey, idle: &IdleKey) -> usize {
    key.entity.len() + idle.state.json.len()
}
