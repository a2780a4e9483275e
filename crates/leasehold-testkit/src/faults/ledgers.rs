//! Injects faults into reads and writes of schedule ledgers.
//!
//! A ledger is the store's record of which runs of a schedule are open, finished or skipped.

use super::{FaultyStore, store::Failure};
use leasehold_core::{
    BoxFuture, LeaseName, StoreError, StoreErrorKind, Verb,
    schedule::{Ledger, Ledgers, NamedLedgers, StoredLedger, WriteLedger},
};

impl Ledgers for FaultyStore {
    fn ledger<'a>(
        &'a self,
        schedule: &'a LeaseName,
    ) -> BoxFuture<'a, Result<Option<StoredLedger>, StoreError>> {
        Box::pin(async move {
            let request = || self.store.ledger(schedule);
            self.try_with_fault(Verb::ReadSchedule, Some(schedule), request).await
        })
    }

    fn write_ledger<'a>(
        &'a self,
        schedule: &'a LeaseName,
        before: Option<&'a StoredLedger>,
        next: &'a Ledger,
    ) -> BoxFuture<'a, WriteLedger> {
        let on_failure = |failure| match failure {
            Failure::Unknown(error) => WriteLedger::Unknown(error),
            Failure::Refused(error) => WriteLedger::Refused(error),
        };
        Box::pin(async move {
            // A write that removes an open run records the end of a job. The hook `Faults::on_job_end`
            // decides whether to drop such a write.
            let ends_job = before.is_some_and(|before| next.runs.len() < before.ledger.runs.len());
            if ends_job && self.faults.loses_job_end() {
                let error =
                    StoreError::new(StoreErrorKind::Unreachable, Verb::WriteSchedule, self.store.address());
                return WriteLedger::Unknown(error);
            }
            let request = || self.store.write_ledger(schedule, before, next);
            self.with_fault(Verb::WriteSchedule, Some(schedule), request, on_failure).await.answer
        })
    }

    fn remove_ledger<'a>(&'a self, schedule: &'a LeaseName) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let request = || self.store.remove_ledger(schedule);
            self.try_with_fault(Verb::WriteSchedule, Some(schedule), request).await
        })
    }

    fn ledgers<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<NamedLedgers, StoreError>> {
        Box::pin(async move {
            let request = || self.store.ledgers(prefix);
            self.try_with_fault(Verb::ReadSchedule, None, request).await
        })
    }
}
