//! The health check of a pool of sqlx.

use super::{
    error::{code, step_failed},
    step,
    transaction::ConnectionGuard,
};
use crate::postgres::{
    outage::{self, ANSWER_TIMEOUT, BUSY_AFTER, PROBE_TIMEOUT},
    turns::Turns,
};
use leasehold_core::FencedError;
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Executor, PgPool};
use std::time::Duration;
use tokio::time::timeout;
use tokio_postgres::error::SqlState;

/// How long a probe waits for the pool at a server that takes no further connection. Its error must come
/// before the replica becomes unfit, so that the warning names the limit.
const LIMITED_POOL_WAIT: Duration = Duration::from_secs(4);

/// Checks a connection of the pool. sqlx hides why it has none, so a separate connection then tells a busy
/// pool from an outage, and shows its cause.
pub(super) async fn check_pool(pool: &PgPool, turns: &Turns, sql: String) -> Result<(), FencedError> {
    if let Some(guard) = ConnectionGuard::try_acquire(pool) {
        turns.on_served();
        match step::run_on(guard, sql.clone(), PROBE_TIMEOUT).await {
            // Only this connection may be broken.
            Err(error) if error.is_unknown() => {}
            result => return result,
        }
    }
    match timeout(BUSY_AFTER, ConnectionGuard::acquire(pool)).await {
        Ok(Ok(guard)) => {
            turns.on_served();
            return step::run_on(guard, sql, PROBE_TIMEOUT).await;
        }
        Ok(Err(sqlx::Error::PoolTimedOut)) | Err(_) => {}
        // A term may close its own pool at its end. If it goes on using that, its own steps fail.
        Ok(Err(sqlx::Error::PoolClosed)) => {
            return check_outside_of_pool(pool, sql).await.map_err(step_failed);
        }
        Ok(Err(error)) => return Err(step_failed(error)),
    }

    let is_full = pool.size() >= pool.options().get_max_connections();
    let result = timeout(ANSWER_TIMEOUT, check_outside_of_pool(pool, sql.clone())).await;
    // The role may be limited to the size of its pool. Then only the pool can show whether it works.
    let is_at_limit =
        matches!(&result, Ok(Err(error)) if code(error) == Some(SqlState::TOO_MANY_CONNECTIONS));
    turns.set_answering(matches!(result, Ok(Ok(()))) || is_at_limit && turns.is_lending());
    match result.map_err(|_| outage::no_answer(ANSWER_TIMEOUT))? {
        Ok(()) => {}
        Err(_) if is_at_limit && turns.is_lending() => return Ok(()),
        Err(error) if is_at_limit => {
            let pooled = timeout(LIMITED_POOL_WAIT, step::run(pool, turns, sql)).await;
            return if matches!(pooled, Ok(Ok(()))) { Ok(()) } else { Err(step_failed(error)) };
        }
        Err(error) => return Err(step_failed(error)),
    }
    if is_full && turns.may_be_busy() {
        return Ok(());
    }
    step::run(pool, turns, sql).await
}

async fn check_outside_of_pool(pool: &PgPool, sql: String) -> sqlx::Result<()> {
    let mut connection = pool.connect_options().connect().await?;
    let result = connection.execute(AssertSqlSafe(sql)).await;
    let _ = connection.close().await;
    result.map(drop)
}
