//! The states of idle entities, for all shards of one kind in this process. They give way to the keys that have work.
//!
//! Each entry belongs to one term, so a shard that comes back reads its entities again. The entries of ended terms are never
//! used, and so are the first to go.

use super::{handler::Value, machine::Idle};
use crate::{commit::room::Room, shard::Settings};
use hashlink::LinkedHashMap;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// The number of a term in this process, and a key.
type CacheKey = (u64, Arc<str>);

/// For a smaller state, a value would cost more memory than it saves time.
const LEAST_WITH_VALUE: usize = 1 << 10;
/// A value counts as so many times its JSON.
const VALUE_FACTOR: usize = 2;

pub(super) struct Cache {
    most_entities: usize,
    most_bytes: usize,
    /// For these states and for what the keys with work hold of `room`.
    memory: usize,
    room: Arc<Room>,
    most_idle: Duration,
    /// The least recently used first.
    entries: LinkedHashMap<CacheKey, (Idle, Instant)>,
    bytes: usize,
    /// Of some of these states, with what each counts as. They use only memory that the states leave free.
    values: LinkedHashMap<CacheKey, (Value, usize)>,
    value_bytes: usize,
}

impl Cache {
    pub(super) fn new(settings: &Settings, room: Arc<Room>) -> Self {
        Self {
            most_entities: settings.max_cached,
            most_bytes: settings.max_cached_bytes,
            memory: settings.memory(),
            room,
            most_idle: settings.passivate_after,
            entries: LinkedHashMap::new(),
            bytes: 0,
            values: LinkedHashMap::new(),
            value_bytes: 0,
        }
    }

    pub(super) fn take(&mut self, key: &CacheKey) -> Option<(Idle, Option<Value>)> {
        let taken = self.remove(key);
        self.fit();
        taken
    }

    pub(super) fn put(&mut self, key: CacheKey, idle: Idle, value: Option<Value>) {
        debug_assert!(!self.entries.contains_key(&key), "a key takes its state out before it has another");
        if let Some(value) = value.filter(|_| idle.state.json.len() >= LEAST_WITH_VALUE) {
            self.value_bytes += VALUE_FACTOR * idle.state.json.len();
            self.values.insert(key.clone(), (value, VALUE_FACTOR * idle.state.json.len()));
        }
        self.bytes += size(&key, &idle);
        self.entries.insert(key, (idle, Instant::now()));
        self.fit();
    }

    /// Forgets the entities that have been idle for too long. Returns the number and the size of the others.
    pub(super) fn expire(&mut self) -> (usize, usize) {
        let now = Instant::now();
        while self.entries.front().is_some_and(|(_, (_, used))| now - *used >= self.most_idle) {
            self.evict();
        }
        (self.entries.len(), self.bytes)
    }

    fn fit(&mut self) {
        let most_bytes = self.most_bytes.min(self.memory.saturating_sub(self.room.held()));
        while self.bytes + self.value_bytes > most_bytes
            && let Some((_, (_, bytes))) = self.values.pop_front()
        {
            self.value_bytes -= bytes;
        }
        while self.entries.len() > self.most_entities || self.bytes > most_bytes {
            self.evict();
        }
    }

    fn evict(&mut self) {
        if let Some(key) = self.entries.front().map(|(key, _)| key.clone()) {
            self.remove(&key);
        }
    }

    fn remove(&mut self, key: &CacheKey) -> Option<(Idle, Option<Value>)> {
        let (idle, _) = self.entries.remove(key)?;
        let (value, value_bytes) =
            (idle.state.json.len() >= LEAST_WITH_VALUE).then(|| self.values.remove(key)).flatten().unzip();
        self.bytes -= size(key, &idle);
        self.value_bytes -= value_bytes.unwrap_or(0);
        Some((idle, value))
    }
}

fn size((_, key): &CacheKey, idle: &Idle) -> usize {
    key.len() + idle.state.json.len()
}
