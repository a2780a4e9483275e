//! Exactly-once effects through sqlx: a scheduled job's writes commit together with the mark of its slot.
//!
//! A *slot* is one time at which a schedule is due. Its *mark* is a row that records that its effect is
//! committed.

use super::{
    Database,
    error::{TransactionError, code},
    statement::statement,
    transaction::{ConnectionGuard, finish},
};
use crate::{
    keep,
    postgres::{
        holders::UNKNOWN_HOLDER,
        once::{Attempt, MarkOutcome, clean_up_sql, holder_sql, mark_sql},
        refused::NO_MARKS,
    },
};
use leasehold_core::schedule::{Committed, SlotId};
use leasehold_postgres_locks::work::SAVEPOINT;
use sqlx::{AssertSqlSafe, Executor, PgConnection, PgTransaction, Row};
use std::time::Duration;
use tokio_postgres::error::SqlState;

impl Database {
    /// Sets how long to keep the mark of a slot: one day to a hundred years; other values are clamped.
    /// Default: 90 days. An older slot that has no mark is refused with [`TransactionError::TooOld`]; see
    /// [`SlotTransaction::keep_for`](crate::postgres::SlotTransaction::keep_for).
    #[must_use]
    pub fn keep_for(mut self, keep: Duration) -> Self {
        self.client.retention = keep::clamp(keep);
        self
    }

    /// Marks the slot, runs `effect` in the same transaction, and commits both. If the slot is already
    /// marked, `effect` is not called. Each call first tries to delete the expired marks of all schedules.
    ///
    /// The isolation level is the session's. [`SlotTransaction::run`](crate::postgres::SlotTransaction::run)
    /// lists the guarantees.
    ///
    /// # Errors
    /// [`TransactionError`]. The call can be repeated after every error but `Ended`, even after `Unknown`.
    pub async fn exactly_once<T, E, F>(
        &self,
        id: &SlotId,
        effect: F,
    ) -> Result<Committed, TransactionError<E>>
    where
        F: AsyncFnOnce(&mut PgConnection) -> Result<T, E>,
    {
        let mut guard =
            ConnectionGuard::acquire(&self.client.pool).await.map_err(TransactionError::Postgres)?;
        let attempt = Attempt::current(&self.schema, id);
        // If this fails, a later run tries again.
        let _ = guard.connection().execute(AssertSqlSafe(clean_up_sql(&self.schema, attempt.as_ref()))).await;

        let mut tx = guard.begin("BEGIN").await.map_err(TransactionError::Postgres)?;
        let work_result = match self.mark(&mut tx, id, attempt.as_ref()).await {
            Ok(MarkOutcome::Inserted) => {
                effect(&mut tx).await.map(|_| Committed::new(id.clone())).map_err(TransactionError::Work)
            }
            Ok(MarkOutcome::AlreadyMarked) => Ok(Committed::earlier(id.clone())),
            Ok(MarkOutcome::TooOld) => Err(TransactionError::TooOld),
            Err(error) => Err(map_mark_error(error)),
        };

        let mut result = finish(tx, work_result).await;
        // The blocking session can be looked up only now, after the aborted transaction was rolled back.
        if let Err(TransactionError::SlotBusy { by }) = &mut result {
            let query =
                statement(AssertSqlSafe(holder_sql())).bind(id.schedule.as_str()).bind(id.slot.unix());
            let rows = guard.read(query).await.unwrap_or_default();
            if let Some(Ok(holder)) = rows.first().map(|row| row.try_get(0)) {
                *by = holder;
            }
        }
        guard.return_to_pool();
        result
    }

    /// Marks the slot, and retries once with a new snapshot after a serialization failure.
    async fn mark(
        &self,
        tx: &mut PgTransaction<'_>,
        id: &SlotId,
        attempt: Option<&Attempt>,
    ) -> sqlx::Result<MarkOutcome> {
        let insert = || {
            let query = statement(AssertSqlSafe(mark_sql(&self.schema)));
            query
                .bind(id.schedule.as_str())
                .bind(id.slot.unix())
                .bind(self.client.retention.as_secs_f64())
                .bind(attempt.map(|attempt| attempt.place.as_str()))
                .bind(attempt.map(|attempt| attempt.token))
        };
        let mut result = insert().fetch_all(tx).await;
        if result.as_ref().err().and_then(code) == Some(SqlState::T_R_SERIALIZATION_FAILURE) {
            // The mark was committed after the snapshot. A new snapshot contains it.
            tx.execute(AssertSqlSafe(format!("ROLLBACK AND CHAIN; {SAVEPOINT}"))).await?;
            result = insert().fetch_all(tx).await;
        }
        Ok(MarkOutcome::new(result?.first().map(|row| row.try_get(0)).transpose()?))
    }
}

/// Classifies a failure to insert the mark of a slot. `SlotBusy` gets a placeholder for the blocking session,
/// which the caller looks up later.
fn map_mark_error<E>(error: sqlx::Error) -> TransactionError<E> {
    match code(&error) {
        Some(state) if NO_MARKS.contains(&state) => TransactionError::NoMarks(error),
        Some(SqlState::LOCK_NOT_AVAILABLE) => TransactionError::SlotBusy { by: UNKNOWN_HOLDER.to_owned() },
        _ => TransactionError::Postgres(error),
    }
}
