//! A pool of sqlx as a resource that terms open.

use super::{
    Database,
    error::{code, step_failed},
    opened::Opened,
    step,
    transaction::ConnectionGuard,
    turns::{self, in_time},
};
use crate::postgres::{
    outage::{ANSWER_TIMEOUT, PROBE_TIMEOUT},
    statements::{CHECK_PRIMARY, Statements},
};
use leasehold_core::{
    FencedError,
    resource::{Access, Resource},
};
use sqlx::{ConnectOptions, Connection, Executor};
use tokio_postgres::error::SqlState;

impl Resource for Database {
    type Handle = Opened;

    async fn open(&self, access: Access) -> Result<Opened, FencedError> {
        let statements = Statements::new(&self.schema, access);
        let sql = statements.open()?;
        let turns = turns::of(&self.pool);
        let guard = turns.take(|| in_time(ConnectionGuard::acquire(&self.pool))).await?;
        step::run_on(guard.map_err(step_failed)?, sql, ANSWER_TIMEOUT).await?;
        Ok(Opened::new(self.pool.clone(), turns, statements))
    }

    async fn settle(&self, access: &Access, request: u64) -> Result<(), FencedError> {
        step::run(&self.pool, Statements::new(&self.schema, access.clone()).settle(request)).await
    }

    /// Uses an idle connection of the pool, or else a separate one. So a busy pool does not look like an outage.
    async fn probe(&self) -> Result<(), FencedError> {
        if let Some(guard) = ConnectionGuard::try_acquire(&self.pool)
            && step::run_on(guard, CHECK_PRIMARY.to_owned(), PROBE_TIMEOUT).await.is_ok()
        {
            return Ok(());
        }
        let mut connection = match self.pool.connect_options().connect().await {
            // The role may be limited to the size of its pool.
            Err(error) if code(&error) == Some(SqlState::TOO_MANY_CONNECTIONS) => return Ok(()),
            result => result.map_err(step_failed)?,
        };
        let result = connection.execute(CHECK_PRIMARY).await;
        let _ = connection.close().await;
        result.map(drop).map_err(step_failed)
    }
}
