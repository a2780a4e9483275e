//! An ordered map that allocates only from its second entry on. Most queues never have a second caller, and a
//! `BTreeMap` allocates room for eleven at once.

use std::{
    collections::BTreeMap,
    ops::{Index, RangeBounds},
};

/// The methods are those of a [`BTreeMap`].
#[derive(Debug)]
pub(super) struct SmallMap<K, V> {
    /// The entry with the lowest key. `None` only if the map is empty.
    first: Option<(K, V)>,
    rest: BTreeMap<K, V>,
}

impl<K, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        Self { first: None, rest: BTreeMap::new() }
    }
}

impl<K: Ord, V> SmallMap<K, V> {
    pub(super) fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.rest.len()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.first.is_none()
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        match &self.first {
            Some((first, value)) if first == key => Some(value),
            _ => self.rest.get(key),
        }
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        match &mut self.first {
            Some((first, value)) if first == key => Some(value),
            _ => self.rest.get_mut(key),
        }
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        if self.first.as_ref().is_some_and(|(first, _)| *first < key) {
            self.rest.insert(key, value);
            return;
        }
        let former_first = self.first.take().filter(|(first, _)| *first != key);
        self.rest.extend(former_first);
        self.first = Some((key, value));
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        if self.first.as_ref().is_some_and(|(first, _)| first == key) {
            self.pop_first().map(|(_, value)| value)
        } else {
            self.rest.remove(key)
        }
    }

    pub(super) fn pop_first(&mut self) -> Option<(K, V)> {
        let second = self.rest.pop_first();
        if second.is_none() {
            // An emptied `BTreeMap` would keep its memory for as long as the lease is held.
            self.rest = BTreeMap::new();
        }
        std::mem::replace(&mut self.first, second)
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.first.iter().map(|(key, value)| (key, value)).chain(&self.rest)
    }

    pub(super) fn values(&self) -> impl DoubleEndedIterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    pub(super) fn range(&self, range: impl RangeBounds<K>) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        let first = self.first.as_ref().filter(|(key, _)| range.contains(key));
        first.map(|(key, value)| (key, value)).into_iter().chain(self.rest.range(range))
    }
}

impl<K: Ord, V> Index<&K> for SmallMap<K, V> {
    type Output = V;

    fn index(&self, key: &K) -> &V {
        self.get(key).expect("the map has this key")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_short_sequence_of_changes_matches_a_btree_map() {
        const KEYS: u32 = 3;
        const STEPS: u32 = 5;
        // Each digit of `sequence` inserts or removes one key.
        for mut sequence in 0..(2 * KEYS).pow(STEPS) {
            let mut map = SmallMap::default();
            let mut model = BTreeMap::new();
            for step in 0..STEPS {
                let key = sequence % KEYS;
                if sequence % (2 * KEYS) < KEYS {
                    map.insert(key, step);
                    model.insert(key, step);
                } else {
                    assert_eq!(map.remove(&key), model.remove(&key));
                }
                sequence /= 2 * KEYS;
            }
            assert_eq!((map.len(), map.is_empty()), (model.len(), model.is_empty()));
            assert!(map.iter().eq(&model));
            for key in 0..KEYS {
                assert_eq!(map.get_mut(&key), model.get_mut(&key));
                assert_eq!(map.get(&key), model.get(&key));
                assert!(map.range(..key).eq(model.range(..key)));
                assert!(map.range(key..).rev().eq(model.range(key..).rev()));
            }
        }
    }
}
