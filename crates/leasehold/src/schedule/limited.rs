//! Adds a timeout to each request for a ledger, the store's record of a schedule's runs.
//!
//! A run retries its change of the ledger for as long as it holds the lease, and the lease is renewed
//! meanwhile. Without a timeout, one unanswered request would keep the lease held for ever.

use crate::client::handle::StoreHandle;
use leasehold_core::{
    BoxFuture, LeaseName, StoreError, StoreErrorKind, Verb,
    schedule::{Ledger, Ledgers, NamedLedgers, StoredLedger, WriteLedger},
};
use tokio::time::timeout;

/// The ledgers of a store, with a timeout on each request.
///
/// The requests do not count towards the [`StoreHandle`]'s in-flight requests, because the enclosing ledger
/// update may already be counted.
pub(super) struct TimeLimitedLedgers {
    pub(super) store: StoreHandle,
}

impl TimeLimitedLedgers {
    /// Awaits `request` with the timeout configured for `verb`, the kind of store operation.
    async fn with_timeout<T>(&self, verb: Verb, request: BoxFuture<'_, T>) -> Result<T, StoreError> {
        let limit = self.store.limit(verb);
        timeout(limit, request)
            .await
            .map_err(|_| StoreError::new(StoreErrorKind::TimedOut(limit), verb, self.store.address()))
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
        // A write that timed out may still have been applied, so its outcome is unknown.
        Box::pin(async { write.await.unwrap_or_else(|error| WriteLedger::Unknown(error.on(schedule))) })
    }

    fn ledgers<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<NamedLedgers, StoreError>> {
        Box::pin(async { self.with_timeout(Verb::List, self.store.shared().ledgers(prefix)).await? })
    }
}
