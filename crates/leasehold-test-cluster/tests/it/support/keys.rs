//! Entities that a statement confuses if it lacks one of its conditions.

use leasehold::shards::Layout;
use std::{collections::HashMap, sync::LazyLock};

/// Two kinds that have the same keys. Each is served by the group of its name.
pub(crate) const KINDS: [&str; 2] = ["left", "right"];
/// The slot of a key is its shard in a group of so many.
const SLOTS: u32 = 4096;

/// The first two have the same slot. The third has the next slot, and so another shard.
pub(crate) static KEYS: LazyLock<[String; 3]> = LazyLock::new(|| {
    let mut by_slot = HashMap::<u32, Vec<String>>::new();
    for key in (0..).map(|number| format!("key {number}")) {
        let slot = slot_of(&key);
        by_slot.entry(slot).or_default().push(key);
        if let ([first, second, ..], Some(next)) = (&by_slot[&slot][..], by_slot.get(&(slot + 1))) {
            return [first.clone(), second.clone(), next[0].clone()];
        }
    }
    unreachable!("the keys never end")
});

pub(crate) fn slot_of(key: &str) -> u32 {
    static LAYOUT: LazyLock<Layout> = LazyLock::new(|| Layout::new("slots", SLOTS).unwrap());
    LAYOUT.shard_of(key)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address {
    /// The position of its kind in [`KINDS`].
    pub(crate) side: usize,
    pub(crate) key: &'static str,
}

impl Address {
    /// Each of the [`KEYS`] in each of the [`KINDS`].
    pub(crate) fn all() -> Vec<Self> {
        (0..KINDS.len()).flat_map(|side| KEYS.iter().map(move |key| Self { side, key })).collect()
    }

    pub(crate) fn of(side: usize, key: &str) -> Self {
        Self { side, key: KEYS.iter().find(|known| *known == key).unwrap() }
    }

    pub(crate) const fn kind(self) -> &'static str {
        KINDS[self.side]
    }

    /// The rows of this entity in a table, as SQL to which further conditions can be added.
    pub(crate) fn rows(self, table: &str) -> String {
        format!("@{table} WHERE kind = '{}' AND key = '{}'", self.kind(), self.key)
    }
}
