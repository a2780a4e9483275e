//! A pool of sqlx as a resource that terms open.

use super::{
    Database,
    error::{code, step_failed},
    opened::Opened,
    step,
    transaction::ConnectionGuard,
    turns::in_time,
};
use crate::{
    postgres::{
        outage::{self, ANSWER_TIMEOUT, BUSY_AFTER, PROBE_TIMEOUT},
        statements::{self, Statements},
    },
    probe::as_no_answer,
};
use leasehold_core::{
    FencedError,
    resource::{Access, Resource},
};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Executor};
use std::time::Duration;
use tokio::time::timeout;
use tokio_postgres::error::SqlState;

/// How long a probe waits for the pool at a server that takes no further connection. Its error must come
/// before the replica becomes unfit, so that the warning names the limit.
const LIMITED_POOL_WAIT: Duration = Duration::from_secs(4);

impl Resource for Database {
    type Handle = Opened;

    async fn open(&self, access: Access) -> Result<Opened, FencedError> {
        let statements = Statements::new(&self.schema, access.clone());
        let sql = statements.open()?;
        let raise = async {
            let guard = self.turns.take(|| in_time(&self.pool, ConnectionGuard::acquire(&self.pool))).await?;
            step::run_on(guard.map_err(step_failed)?, sql, ANSWER_TIMEOUT).await
        };
        access.own_step(self.turns.unless_stuck(access.mark(), access.opened_at(), raise).await)?;
        Ok(Opened::new(self.pool.clone(), self.turns.clone(), statements))
    }

    async fn settle(&self, access: &Access, request: u64) -> Result<(), FencedError> {
        step::run(&self.pool, &self.turns, Statements::new(&self.schema, access.clone()).settle(request))
            .await
    }

    async fn probe(&self) -> Result<(), FencedError> {
        Box::pin(self.check_pool()).await.map_err(as_no_answer)
    }
}

impl Database {
    /// Checks a connection of the pool. sqlx hides why it has none, so a separate connection then tells a busy
    /// pool from an outage, and shows its cause.
    async fn check_pool(&self) -> Result<(), FencedError> {
        let sql = statements::probe(&self.schema);
        if let Some(guard) = ConnectionGuard::try_acquire(&self.pool) {
            self.turns.on_served();
            match step::run_on(guard, sql.clone(), PROBE_TIMEOUT).await {
                // Only this connection may be broken.
                Err(error) if error.is_unknown() => {}
                result => return result,
            }
        }
        match timeout(BUSY_AFTER, ConnectionGuard::acquire(&self.pool)).await {
            Ok(Ok(guard)) => {
                self.turns.on_served();
                return step::run_on(guard, sql, PROBE_TIMEOUT).await;
            }
            Ok(Err(sqlx::Error::PoolTimedOut)) | Err(_) => {}
            // A term may close its own pool at its end. If it goes on using that, its own steps fail.
            Ok(Err(sqlx::Error::PoolClosed)) => {
                return self.check_outside_of_pool(sql).await.map_err(step_failed);
            }
            Ok(Err(error)) => return Err(step_failed(error)),
        }

        let is_full = self.pool.size() >= self.pool.options().get_max_connections();
        let result = timeout(ANSWER_TIMEOUT, self.check_outside_of_pool(sql.clone())).await;
        // The role may be limited to the size of its pool. Then only the pool can show whether it works.
        let is_at_limit =
            matches!(&result, Ok(Err(error)) if code(error) == Some(SqlState::TOO_MANY_CONNECTIONS));
        self.turns.set_answering(matches!(result, Ok(Ok(()))) || is_at_limit && self.turns.is_lending());
        match result.map_err(|_| outage::no_answer(ANSWER_TIMEOUT))? {
            Ok(()) => {}
            Err(_) if is_at_limit && self.turns.is_lending() => return Ok(()),
            Err(error) if is_at_limit => {
                let pooled = timeout(LIMITED_POOL_WAIT, step::run(&self.pool, &self.turns, sql)).await;
                return if matches!(pooled, Ok(Ok(()))) { Ok(()) } else { Err(step_failed(error)) };
            }
            Err(error) => return Err(step_failed(error)),
        }
        if is_full && self.turns.may_be_busy() {
            return Ok(());
        }
        step::run(&self.pool, &self.turns, sql).await
    }

    async fn check_outside_of_pool(&self, sql: String) -> sqlx::Result<()> {
        let mut connection = self.pool.connect_options().connect().await?;
        let result = connection.execute(AssertSqlSafe(sql)).await;
        let _ = connection.close().await;
        result.map(drop)
    }
}
