//! Removes leases that were not used for long.

use super::Shared;
use crate::{
    LeaseName, StoreErrorKind,
    driver::{Collection, Driver, DriverError, Entry, Key, Selection, Swap, Swapped},
};
use std::time::Duration;

/// How many leases one request removes.
const PRUNED_TOGETHER: usize = 256;

impl<D: Driver> Shared<D> {
    pub(super) async fn prune(&self, unused_for: Duration) -> Result<Vec<LeaseName>, DriverError> {
        let Some(now) = self.past() else {
            let why = "this store counts fence tokens per lease: if a lease were removed, its count would restart, and \
                       old tokens would be valid again";
            return Err(StoreErrorKind::Config(why.into()).into());
        };
        // The next fence of a removed lease comes from the clock alone, which another process may see behind ours (I2).
        let unused_for = unused_for.saturating_add(self.driver.max_skew());
        let then = now.get().saturating_sub(u64::try_from(unused_for.as_millis()).unwrap_or(u64::MAX));
        let entries = self.driver.list(Collection::Lease, Selection::Prefix("")).await?;
        let removal = |(key, entry): (Key, Result<Entry, DriverError>)| {
            // Unreadable leases are left for an operator to check.
            let (name, seen) =
                (LeaseName::new(key.group.clone()).ok()?, self.read(&key, Some(&entry.ok()?)).ok()?);
            let is_unused = seen.lease.is_unused_since(seen.liveness, then);
            is_unused.then(|| (name, Swap::delete(key, seen.condition())))
        };
        let begun_before: Vec<(LeaseName, Swap)> = entries.into_iter().filter_map(removal).collect();
        let mut pruned = Vec::new();
        for removals in begun_before.chunks(PRUNED_TOGETHER) {
            pruned.extend(self.remove_ended_before(then, removals).await?);
        }
        pruned.sort();
        Ok(pruned)
    }

    async fn remove_ended_before(
        &self,
        then: u64,
        removals: &[(LeaseName, Swap)],
    ) -> Result<Vec<LeaseName>, DriverError> {
        let keys: Vec<Key> = removals.iter().map(|(_, swap)| swap.key.clone()).collect();
        let ends = self.driver.used_until(&keys).await?;
        let ended = removals.iter().zip(ends).filter(|(_, end)| end.is_none_or(|end| end < then));
        let (names, swaps): (Vec<LeaseName>, Vec<Swap>) = ended.map(|(removal, _)| removal.clone()).unzip();
        let mut removed = Vec::new();
        if swaps.is_empty() {
            return Ok(removed);
        }
        for (name, swapped) in names.into_iter().zip(self.driver.compare_and_swap(&swaps).await) {
            // A lease that was acquired in the meantime stays.
            if !matches!(swapped?, Swapped::Conflict(_)) {
                removed.push(name);
            }
        }
        Ok(removed)
    }
}
