//! A connection for `leasehold-entity` that logs in, times out and reconnects as a store's connections do, and a plain
//! client for the CLI.
//!
//! This module is internal to the leasehold crates, and may change in any release.

pub use crate::statements::may_hide_rows;
pub use leasehold_postgres_locks::work::FLUSH;

use crate::{
    Config,
    error::Fault,
    login::{SessionKind, log_in},
    pool::Pool,
    server::{HOST_LOGIN_ROUND_TRIPS, Server},
    statements::{Effect, Statement},
};
use leasehold_core::{StoreError, Verb, driver::DriverError};
use std::{fmt, sync::Arc, time::Duration};
use tokio_postgres::{
    Client, Row, SimpleQueryMessage,
    error::DbError,
    types::{ToSql, Type},
};

/// A database connection that is opened on first use, and reopened by the next query if it is lost.
pub struct Session {
    /// Only the pool's first connection is used: the one on which a store would renew its leases.
    pool: Pool,
}

/// An SQL statement that runs in a transaction of its own.
pub struct Query {
    statement: Statement,
}

/// Why a statement failed.
#[derive(Debug)]
pub struct Failure {
    /// The classified error. Its verb is [`Verb::Connect`], whatever the statement does.
    pub error: StoreError,
    /// Whether the statement may have been carried out, or may still be.
    pub is_unknown: bool,
    /// The server's error, if it sent one. It does not prove a rollback: check `is_unknown`.
    pub refusal: Option<Box<DbError>>,
}

impl Query {
    /// Creates a query whose parameters have the given `types`.
    ///
    /// `place` is the query's index in the connection's cache of prepared statements. It must be less than
    /// 16, and unique within the session. Pass `None` to run the query without preparing it.
    ///
    /// Neither rule is checked here. With a larger index, [`Session::query`] may panic; with a duplicate, it
    /// may run the other query.
    #[must_use]
    pub fn new(sql: String, types: &[Type], place: Option<usize>) -> Self {
        Self {
            statement: Statement { sql, types: types.to_vec(), prepared_index: place, effect: Effect::Once },
        }
    }
}

impl Session {
    /// Creates a session on the current tokio runtime, without connecting. Fails if a certificate or key
    /// cannot be used.
    ///
    /// # Panics
    /// If called outside a tokio runtime.
    pub fn new(config: &Config) -> Result<Self, StoreError> {
        let server =
            Server::new(config).map_err(|kind| StoreError::new(kind, Verb::Connect, config.address()))?;
        Ok(Self { pool: Pool::new(Arc::new(server)) })
    }

    /// Like [`new`](Self::new), but waits for each response for `timeout`, whatever the address says.
    pub fn with_response_timeout(config: &Config, timeout: Duration) -> Result<Self, StoreError> {
        let mut config = config.clone();
        config.limits.response_timeout = Some(timeout);
        Self::new(&config)
    }

    /// Returns the address without user and password.
    #[must_use]
    pub fn address(&self) -> Arc<str> {
        self.pool.server.config.address()
    }

    /// Whether the address has `migrate=true`.
    #[must_use]
    pub fn migrates(&self) -> bool {
        self.pool.server.config.migrates
    }

    /// Makes the next query open a new connection.
    pub fn reconnect(&self) {
        if let Some(connection) = self.pool.renewal_slot().current() {
            connection.retire();
        }
    }

    /// Sends a query, and never retries it. If the connection fails, the next query opens a new one.
    pub async fn query(&self, query: &Query, values: &[&(dyn ToSql + Sync)]) -> Result<Vec<Row>, Failure> {
        let failure = |error: DriverError, refusal| Failure {
            is_unknown: error.is_unknown(),
            error: error.into_store_error(Verb::Connect, &self.address(), None),
            refusal,
        };

        let result = self.pool.renewal_slot().connection(&self.pool.server).await;
        // If the login fails, the query was not sent, so its outcome is certain.
        let connection = result.map_err(|error| failure(error.with_unknown(false), None))?;

        connection.query(&query.statement, values).await.map_err(|fault| {
            if fault.ends_connection() {
                connection.retire();
            }
            let refusal = match &fault {
                Fault::Postgres(error) => error.as_db_error().cloned().map(Box::new),
                _ => None,
            };
            failure(fault.into(), refusal)
        })
    }
}

/// Logs in at the primary as a store does, but leaves the session's settings alone. Returns the client, and the address
/// without user and password.
///
/// # Errors
/// If a certificate cannot be used, or no host gives a session that suits the address.
pub async fn connect(config: &Config) -> Result<(Client, Arc<str>), StoreError> {
    const KIND: &str =
        "SELECT pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('transaction_read_only')";

    let address = config.address();
    let (settings, tls) =
        config.connector().map_err(|kind| StoreError::new(kind, Verb::Connect, address.clone()))?;
    let open = |settings: tokio_postgres::Config| {
        let tls = tls.clone();
        async move {
            let (client, connection) = Box::pin(settings.connect(tls)).await?;
            // The task ends when the client is dropped.
            leasehold_core::internal::sync::spawn(async move { drop(connection.await) });
            let row = client.simple_query(KIND).await?.into_iter().find_map(|message| match message {
                SimpleQueryMessage::Row(row) => Some(row),
                _ => None,
            });
            let kind = match row.as_ref().map(|row| (row.get(0), row.get(1))) {
                Some((Some("f"), Some("off"))) => SessionKind::Writable,
                Some((Some("f"), _)) => SessionKind::ReadOnly,
                _ => SessionKind::Standby,
            };
            Ok((client, kind))
        }
    };
    let limit = config.limits.connect(HOST_LOGIN_ROUND_TRIPS);
    match log_in(&settings, limit, config.allows_read_only, open).await {
        Ok(client) => Ok((client, address)),
        Err(fault) => {
            Err(DriverError::from(fault).with_unknown(false).into_store_error(Verb::Connect, &address, None))
        }
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Session({})", self.address())
    }
}

impl fmt::Debug for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Query({})", self.statement.sql)
    }
}
