//! Runs the statements of an opened database that may be repeated.

use super::{
    error::{code, step_failed},
    transaction::ConnectionGuard,
    turns::in_time,
};
use crate::postgres::{
    outage::{self, ANSWER_TIMEOUT},
    statements::END_IF_READ_ONLY,
    turns::Turns,
};
use leasehold_core::FencedError;
use sqlx::{AssertSqlSafe, Executor, PgPool};
use std::time::Duration;
use tokio::time::{error::Elapsed, timeout};

/// Runs a whole transaction on a connection of the pool, without waiting for a turn.
pub(super) async fn run(pool: &PgPool, turns: &Turns, sql: String) -> Result<(), FencedError> {
    let guard = in_time(pool, ConnectionGuard::acquire(pool)).await?.map_err(step_failed)?;
    turns.on_served();
    run_on(guard, sql, ANSWER_TIMEOUT).await
}

/// Runs a whole transaction, and closes a connection that may be silent, or unable to write.
pub(super) async fn run_on(
    mut guard: ConnectionGuard,
    sql: String,
    limit: Duration,
) -> Result<(), FencedError> {
    let result = timeout(limit, guard.connection().fetch_all(AssertSqlSafe(sql))).await;
    end(guard, result, limit, step_failed).await.map(drop)
}

/// Takes the result of a whole transaction, and keeps or closes its connection. `convert` must make an outage `Unknown`.
pub(super) async fn end<A>(
    mut guard: ConnectionGuard,
    result: Result<sqlx::Result<A>, Elapsed>,
    limit: Duration,
    convert: impl FnOnce(sqlx::Error) -> FencedError,
) -> Result<A, FencedError> {
    let Ok(result) = result else {
        guard.close();
        return Err(outage::no_answer(limit));
    };
    let state = result.as_ref().err().and_then(code);
    if result.is_ok() || outage::is_conflict(state.as_ref()) {
        guard.return_to_pool();
    } else if outage::is_read_only(state.as_ref()) {
        let _ = timeout(limit, guard.connection().execute(END_IF_READ_ONLY)).await;
    }
    result.map_err(convert)
}
