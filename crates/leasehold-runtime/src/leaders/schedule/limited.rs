//! Adds a timeout to each request for a ledger, and one to a whole change with its retries.
//!
//! A run changes the ledger while its lease is renewed. Without these limits, a replica that can renew but
//! not write would keep the schedule from all others.

use crate::client::handle::StoreHandle;
use leasehold_core::{
    BoxFuture, LeaseName, StoreError, StoreErrorKind, Verb,
    internal::sync::lock,
    schedule::{Ledger, Ledgers, NamedLedgers, StoredLedger, WriteLedger},
};
use std::{sync::Mutex, time::Duration};
use tokio::time::timeout;

/// A change has time for at least this many requests that each take their whole timeout.
const MIN_REQUESTS: u32 = 3;

/// The ledgers of a store, with a timeout on each request.
///
/// The requests do not count towards the [`StoreHandle`]'s in-flight requests, because the enclosing ledger
/// update may already be counted.
pub(super) struct TimeLimitedLedgers {
    store: StoreHandle,
    /// The error of the latest write, if that has failed.
    last_failure: Mutex<Option<StoreError>>,
}

impl TimeLimitedLedgers {
    pub(super) const fn new(store: StoreHandle) -> Self {
        Self { store, last_failure: Mutex::new(None) }
    }

    /// Awaits a `change` that is made through this value, for about one `ttl` of the schedule's lease. An
    /// outage that the lease survives therefore does not cost the change.
    ///
    /// # Errors
    /// That of the change, or else that of its latest write, with an unknown outcome.
    pub(super) async fn limit_change<T>(
        &self,
        schedule: &LeaseName,
        ttl: Duration,
        change: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let verb = Verb::WriteSchedule;
        let limit = ttl.max(self.store.limit(verb) * MIN_REQUESTS);
        timeout(limit, change).await.unwrap_or_else(|_| {
            let timed_out = || self.timeout_error(verb, limit);
            Err(lock(&self.last_failure).take().unwrap_or_else(timed_out).on(schedule).with_unknown(true))
        })
    }

    /// Awaits `request` with the timeout configured for `verb`, the kind of store operation.
    async fn with_timeout<T>(&self, verb: Verb, request: BoxFuture<'_, T>) -> Result<T, StoreError> {
        let limit = self.store.limit(verb);
        timeout(limit, request).await.map_err(|_| self.timeout_error(verb, limit))
    }

    fn timeout_error(&self, verb: Verb, limit: Duration) -> StoreError {
        self.store.explain_timeout(StoreError::new(
            StoreErrorKind::TimedOut(limit),
            verb,
            self.store.address(),
        ))
    }
}

impl Ledgers for TimeLimitedLedgers {
    fn ledger<'a>(
        &'a self,
        schedule: &'a LeaseName,
    ) -> BoxFuture<'a, Result<Option<StoredLedger>, StoreError>> {
        Box::pin(async { self.with_timeout(Verb::ReadSchedule, self.store.shared().ledger(schedule)).await? })
    }

    fn write_ledger<'a>(
        &'a self,
        schedule: &'a LeaseName,
        before: Option<&'a StoredLedger>,
        next: &'a Ledger,
    ) -> BoxFuture<'a, WriteLedger> {
        let write =
            self.with_timeout(Verb::WriteSchedule, self.store.shared().write_ledger(schedule, before, next));
        Box::pin(async {
            // A write that timed out may still have been applied, so its outcome is unknown.
            let result = write.await.unwrap_or_else(|error| WriteLedger::Unknown(error.on(schedule)));
            let failure = match &result {
                WriteLedger::Written(_) | WriteLedger::Conflict(_) => None,
                WriteLedger::Refused(error) | WriteLedger::Unknown(error) => Some(error),
            };
            self.store.lasting_failures().record(Verb::WriteSchedule, Some(schedule), failure);
            *lock(&self.last_failure) = failure.cloned();
            result
        })
    }

    fn ledgers<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<NamedLedgers, StoreError>> {
        Box::pin(async { self.with_timeout(Verb::List, self.store.shared().ledgers(prefix)).await? })
    }
}
