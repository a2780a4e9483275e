//! The [`NameSet`], which selects the leases to watch.
//!
//! The set keeps a bounded history of its changes, so that a watcher can catch up without comparing all
//! names.

use crate::{LeaseName, sync::lock};
use std::{
    collections::{HashSet, VecDeque},
    fmt,
    sync::{Arc, Mutex},
};

/// A set of lease names that can change while it is watched. Clones share the same set.
#[derive(Clone, Default)]
pub struct NameSet(Arc<Mutex<Names>>);

/// The state that all clones of a [`NameSet`] share.
#[derive(Default)]
struct Names {
    present: HashSet<LeaseName>,
    /// The number of insertions and removals so far.
    changes: u64,
    /// The name that each recent change added or removed, the oldest first.
    history: VecDeque<LeaseName>,
}

/// At least this many changes are remembered. Larger sets remember as many changes as they have names; beyond
/// that, comparing the whole set is as fast.
const MIN_HISTORY: usize = 1_024;

impl Names {
    fn record_change(&mut self, name: LeaseName) {
        self.changes += 1;
        if self.history.len() >= self.present.len().max(MIN_HISTORY) {
            self.history.pop_front();
        }
        self.history.push_back(name);
    }
}

impl NameSet {
    /// Adds a name. Returns false if it was present already.
    pub fn insert(&self, name: LeaseName) -> bool {
        let mut names = lock(&self.0);
        let is_new = names.present.insert(name.clone());
        if is_new {
            names.record_change(name);
        }
        is_new
    }

    /// Removes a name. Returns false if it was not present.
    pub fn remove(&self, name: &LeaseName) -> bool {
        let mut names = lock(&self.0);
        let was_present = names.present.remove(name);
        if was_present {
            names.record_change(name.clone());
        }
        was_present
    }

    /// Returns whether the set contains a name.
    #[must_use]
    pub fn contains(&self, name: &LeaseName) -> bool {
        lock(&self.0).present.contains(name)
    }

    /// Returns how many times the set has changed. If this number is unchanged, so is the set.
    #[must_use]
    pub fn changes(&self) -> u64 {
        lock(&self.0).changes
    }

    /// Returns the current [change count](Self::changes), and the names that were added or removed since the
    /// count was `version`. The names are `None` if the history no longer reaches back that far; only then
    /// must the caller compare the whole set.
    ///
    /// There is one name for each change, the oldest first, so a name may occur more than once.
    #[must_use]
    pub fn changed_since(&self, version: u64) -> (u64, Option<Vec<LeaseName>>) {
        let names = lock(&self.0);
        let missed_count = usize::try_from(names.changes.saturating_sub(version)).unwrap_or(usize::MAX);
        let first = names.history.len().checked_sub(missed_count);
        (names.changes, first.map(|first| names.history.range(first..).cloned().collect()))
    }

    /// Returns the names in the set, in no particular order.
    #[must_use]
    pub fn to_vec(&self) -> Vec<LeaseName> {
        lock(&self.0).present.iter().cloned().collect()
    }
}

/// Compares identity, not names: two sets with the same names may differ a moment later.
impl PartialEq for NameSet {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for NameSet {}

impl fmt::Debug for NameSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NameSet of {}", lock(&self.0).present.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_since_lists_changes_until_history_overflows() {
        let names = NameSet::default();
        let name = |n: usize| LeaseName::new(format!("l{n}")).unwrap();
        names.insert(name(0));
        let (seen, all) = names.changed_since(0);
        assert_eq!((seen, all), (1, Some(vec![name(0)])));
        names.insert(name(1));
        names.insert(name(1));
        names.remove(&name(0));
        assert_eq!(names.changed_since(seen), (3, Some(vec![name(1), name(0)])));
        assert_eq!(names.changed_since(3), (3, Some(Vec::new())));
        for _ in 0..MIN_HISTORY {
            names.insert(name(2));
            names.remove(&name(2));
        }
        assert_eq!(names.changed_since(3).1, None);
    }
}
