//! Implements [`Ledgers`]. The ledger of each schedule is one permanent entry.
//!
//! A *slot* is a time at which a schedule is due. The *ledger* records which slots were run or skipped, and a
//! replica claims a slot by writing the ledger with a compare-and-swap.

use super::{ErasedStore, Shared, dyn_driver::DynDriver};
use crate::{
    BoxFuture, LeaseName, Reach, StoreError, StoreErrorKind, Verb,
    driver::{Collection, Condition, DriverError, Entry, Key, Swap, Swapped},
    schedule::{Ledger, Ledgers, NamedLedgers, Slot, StoredLedger, WriteLedger},
};
use std::{sync::Arc, time::Duration};

/// How far ahead of the store's clock a newly claimed slot may be.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(300);

fn ledger_key(schedule: &LeaseName) -> Key {
    Key::new(Collection::Schedule, schedule.as_str(), "")
}

fn parse_ledger(driver: &dyn DynDriver, key: &Key, entry: &Entry) -> Result<StoredLedger, DriverError> {
    let ledger = Ledger::from_text(&entry.value);
    let ledger = ledger.map_err(|problem| DriverError::corrupt(driver.name(key), problem))?;
    Ok(StoredLedger { ledger: Arc::new(ledger), version: entry.version.clone() })
}

/// Refuses to claim slots more than [`MAX_CLOCK_SKEW`] ahead of the store's clock. Otherwise a host whose
/// clock is years ahead would claim years' worth of slots, which would then never run.
fn check_clock(
    driver: &dyn DynDriver,
    before: Option<&StoredLedger>,
    next: &Ledger,
) -> Result<(), DriverError> {
    let Some(now_ms) = driver.time() else { return Ok(()) };
    // A local store has no clock other than this host's, so there is nothing to compare.
    if driver.capabilities().reach != Reach::Network {
        return Ok(());
    }

    let now = Slot::from_unix(i64::try_from(now_ms / 1_000).unwrap_or(i64::MAX));
    let ahead = Duration::from_secs((next.through.unix() - now.unix()).max(0).unsigned_abs());
    // A write that claims no further slots does no harm, however far ahead the ledger already is.
    let claims_new_slots = before.is_none_or(|before| before.ledger.through < next.through);
    if ahead <= MAX_CLOCK_SKEW || !claims_new_slots {
        return Ok(());
    }
    Err(StoreErrorKind::ClockAhead(ahead).into())
}

/// Writes `next` if it passes [`check_clock`] and the stored ledger is still `before`. Waits for the write to
/// be replicated.
async fn write_ledger(
    shared: &Shared,
    schedule: &LeaseName,
    before: Option<&StoredLedger>,
    next: &Ledger,
) -> Result<WriteLedger, DriverError> {
    check_clock(&*shared.driver, before, next)?;

    let key = ledger_key(schedule);
    let condition = match before {
        None => Condition::Absent,
        // A ledger has no ttl, so its entry is never live.
        Some(before) => Condition::Unchanged { version: before.version.clone(), live: false },
    };
    let mut swap = Swap::put(key.clone(), condition, next.to_text(), None);
    swap.confirmed = true;

    Ok(match shared.swap(swap).await? {
        Swapped::Done(version) => {
            WriteLedger::Written(StoredLedger { ledger: Arc::new(next.clone()), version })
        }
        // A failover may lose this claim, so it must not be used. A retry finds it, and writes it again.
        Swapped::Unconfirmed(_, kind) => return Err(DriverError::unknown(kind)),
        Swapped::Conflict(entry) => {
            let current_ledger =
                entry.map(|entry| parse_ledger(&*shared.driver, &key, &entry)).transpose()?;
            WriteLedger::Conflict(current_ledger)
        }
    })
}

impl Ledgers for ErasedStore {
    fn time_since_loss(&self) -> Option<Duration> {
        self.shared.driver.time_since_loss()
    }

    fn ledger<'a>(
        &'a self,
        schedule: &'a LeaseName,
    ) -> BoxFuture<'a, Result<Option<StoredLedger>, StoreError>> {
        Box::pin(async move {
            let key = ledger_key(schedule);
            let result = self.shared.find(&key).await;
            let result = result.and_then(|entry| {
                entry.map(|entry| parse_ledger(&*self.shared.driver, &key, &entry)).transpose()
            });
            result.map_err(|error| self.shared.error(error, Verb::ReadSchedule, Some(schedule)))
        })
    }

    fn write_ledger<'a>(
        &'a self,
        schedule: &'a LeaseName,
        before: Option<&'a StoredLedger>,
        next: &'a Ledger,
    ) -> BoxFuture<'a, WriteLedger> {
        Box::pin(async move {
            let result = write_ledger(&self.shared, schedule, before, next).await;
            result.unwrap_or_else(|error| self.shared.failure_outcome(error, Verb::WriteSchedule, schedule))
        })
    }

    fn remove_ledger<'a>(&'a self, schedule: &'a LeaseName) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let result = self.shared.swap(Swap::delete(ledger_key(schedule), Condition::Always)).await;
            result.map(drop).map_err(|error| self.shared.error(error, Verb::WriteSchedule, Some(schedule)))
        })
    }

    fn ledgers<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<NamedLedgers, StoreError>> {
        Box::pin(async move {
            let entries = self.shared.list_all(Collection::Schedule, prefix).await;
            let mut entries = entries.map_err(|error| self.shared.error(error, Verb::ReadSchedule, None))?;
            entries.sort_by(|(a, _), (b, _)| a.group.cmp(&b.group));

            let parse_entry = |(key, entry): (Key, Result<Entry, DriverError>)| {
                // An entry whose key is not a valid name is not a schedule.
                let name = LeaseName::from_stored(key.group.clone()).ok()?;
                let stored = entry.and_then(|entry| parse_ledger(&*self.shared.driver, &key, &entry));
                let ledger = stored.map(|stored| Arc::unwrap_or_clone(stored.ledger));
                let to_store_error = |error| self.shared.error(error, Verb::ReadSchedule, Some(&name));
                Some((name.clone(), ledger.map_err(to_store_error)))
            };
            Ok(entries.into_iter().filter_map(parse_entry).collect())
        })
    }
}
