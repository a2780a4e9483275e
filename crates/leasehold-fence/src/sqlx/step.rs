//! Runs the statements of an opened database that may be repeated.

use super::{
    error::{code, step_failed},
    transaction::ConnectionGuard,
    turns::in_time,
};
use crate::postgres::outage::{self, ANSWER_TIMEOUT};
use leasehold_core::FencedError;
use sqlx::{AssertSqlSafe, Executor, PgPool};
use std::time::Duration;
use tokio::time::timeout;

/// Runs a whole transaction on a connection of the pool, without waiting for a turn.
pub(super) async fn run(pool: &PgPool, sql: String) -> Result<(), FencedError> {
    let guard = in_time(ConnectionGuard::acquire(pool)).await?.map_err(step_failed)?;
    run_on(guard, sql, ANSWER_TIMEOUT).await
}

/// Runs a whole transaction, and closes a connection that may be silent, or lead to a standby.
pub(super) async fn run_on(
    mut guard: ConnectionGuard,
    sql: String,
    limit: Duration,
) -> Result<(), FencedError> {
    let Ok(result) = timeout(limit, guard.connection().execute(AssertSqlSafe(sql))).await else {
        guard.close();
        return Err(outage::no_answer(limit));
    };
    if result.as_ref().err().is_none_or(|error| outage::is_conflict(code(error).as_ref())) {
        guard.return_to_pool();
    }
    result.map(drop).map_err(step_failed)
}
