//! A queue of the times at which watched leases expire. No event reports an expiry, so the subscriber task
//! reads each lease when it is due to expire.

use crate::LeaseName;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// Holds only the latest expiry of each lease. If those of former holders stayed in the queue, a busy lease
/// would be read once more for each of them.
#[derive(Debug, Default)]
pub(super) struct Expiries {
    by_name: BTreeMap<LeaseName, Instant>,
    by_time: BTreeSet<(Instant, LeaseName)>,
}

impl Expiries {
    /// Replaces the expiry of a lease. `None` removes it.
    pub(super) fn set(&mut self, name: &LeaseName, expiry: Option<Instant>) {
        if let Some((name, previous_expiry)) = self.by_name.remove_entry(name) {
            self.by_time.remove(&(previous_expiry, name));
        }
        if let Some(expiry) = expiry {
            self.by_name.insert(name.clone(), expiry);
            self.by_time.insert((expiry, name.clone()));
        }
    }

    pub(super) fn earliest(&self) -> Option<Instant> {
        self.by_time.first().map(|(expiry, _)| *expiry)
    }

    /// Removes and returns the lease that expires first, if it does so before `cutoff`.
    pub(super) fn pop_before(&mut self, cutoff: Instant) -> Option<LeaseName> {
        if self.earliest()? >= cutoff {
            return None;
        }
        let (_, name) = self.by_time.pop_first()?;
        self.by_name.remove(&name);
        Some(name)
    }
}
