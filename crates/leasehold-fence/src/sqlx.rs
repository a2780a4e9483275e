//! Fenced, exactly-once and locked transactions on PostgreSQL, through a pool of sqlx.
//!
//! Wrap your pool in a [`Database`] (`db` below), and let a term [open](Opened) it. For single transactions,
//! call [`write`](Database::write), [`exactly_once`](Database::exactly_once) or
//! [`exclusive`](Database::exclusive).
//!
//! A *mark* is the highest fencing token that a resource has accepted for a lease; a [`Mark`] identifies one
//! by resource and lease. A *term* is the time for which one holder has the lease, under one token.
//!
//! This module uses the same marks, statements and locks as [`postgres`](crate::postgres), and gives the same
//! guarantees. Programs that use sqlx and tokio-postgres can share one database.
//!
//! | for | use |
//! |---|---|
//! | a fence in your own transaction | `db.accept(&mut tx, &mark, &term)`, as its first statement |
//! | a table with a `FenceTrigger` | `write` or `accept`: both present the token to it |
//! | a shared lock, or a timeout other than 30 s | `db.locked(&TransactionLock::shared(key).within(wait), work)` |
//! | another schema, or how long `exactly_once` remembers a run | [`Database::in_schema`], [`Database::keep_for`] |
//!
//! - `write` fails with [`FencedError`]. `exactly_once`, `exclusive` and `locked` fail with
//!   [`TransactionError`].
//! - Before the commit, one extra round trip checks that the work has not ended or aborted the transaction.
//! - Dropping the future of a call closes its connection, so no open transaction returns to the pool.
//! - If the dropped call was waiting for the lock of `exclusive` or `locked`, a second connection cancels the
//!   wait. Any other statement keeps running, and counts against the pool's size until it ends, for at most a
//!   minute.
//! - The calls work behind PgBouncer in transaction mode. sqlx itself needs
//!   `ignore_startup_parameters = extra_float_digits` there.
//! - A connection that goes silent just as it returns to the pool occupies its place until TCP gives up.
//! - The feature also builds tokio-postgres. Fence columns, session locks and row claims need that client.

mod abandon;
mod client;
mod error;
mod lock;
mod once;
mod opened;
mod probe;
mod statement;
mod step;
mod transaction;
mod turns;

pub use crate::postgres::Isolation;
pub use error::{TransactionError, refused, sql_state};
pub use leasehold_postgres_locks::{Identifier, Key, TransactionLock};
pub use opened::Transaction;

#[doc(hidden)]
pub use client::SqlxPool;

use crate::{
    Retirement, keep,
    postgres::{GenericDatabase, GenericOpened, install, refused::Report, retire_sql, statements},
};
use error::convert;
use leasehold_core::{FencedError, Mark, Writer};
use leasehold_postgres_locks::work::FLUSH;
use sqlx::{AssertSqlSafe, Executor, PgConnection, PgPool, PgTransaction, Row};
use statement::statement;
use std::error::Error;
use transaction::{ConnectionGuard, READ_COMMITTED, finish};

/// Runs fenced, exactly-once and locked transactions on a sqlx pool. Clones share the pool.
///
/// Each transaction takes a connection from the pool, and `Ok` means committed. If its future is dropped, as
/// by the loss of a lease, the connection is closed. That rolls the transaction back, unless the commit was
/// already sent.
///
/// A topic of this database appends in a `&mut PgConnection`, a `&mut sqlx::Transaction`, or a `&mut` of the fenced
/// [`Transaction`].
///
/// # Examples
/// <!-- recipe: api-plain-sqlx -->
/// ```no_run
/// # async fn example(pool: sqlx::PgPool, term: leasehold::Term) -> Result<(), leasehold::BoxError> {
/// use leasehold::fence::{Mark, sqlx::Database};
///
/// let db = Database::new(pool);
/// db.install().await?;
///
/// let prices = Mark::new("prices", "price-feed")?;
/// db.write(&prices, &term, async |tx| sqlx::query("UPDATE price SET cents = 350").execute(tx).await).await?;
/// # Ok(())
/// # }
/// ```
pub type Database = GenericDatabase<SqlxPool>;

/// A [`Database`] that a term has opened. [`GenericOpened`] has its methods and guarantees. Its `begin` outlasts the
/// pool's `acquire_timeout`.
///
/// # Examples
/// <!-- recipe: api-opened-sqlx -->
/// ```no_run
/// # async fn example(pool: sqlx::PgPool, term: leasehold::Term) -> Result<(), leasehold::BoxError> {
/// let prices = term.open("prices", leasehold::fence::sqlx::Database::new(pool)).await?;
/// let mut tx = prices.begin().await?;
/// sqlx::query("UPDATE price SET cents = 350").execute(&mut *tx).await?;
/// tx.commit().await?;
/// # Ok(())
/// # }
/// ```
pub type Opened = GenericOpened<SqlxPool>;

impl Database {
    /// Wraps a pool, and uses the marks in the schema `leasehold`.
    #[must_use]
    pub fn new(pool: PgPool) -> Self {
        let turns = turns::of(&pool);
        Self::on(turns.clone(), SqlxPool { pool, turns, retention: keep::DEFAULT })
    }

    /// Creates the schema, tables and functions that [`Self::write`], [`Self::exactly_once`], consumers and
    /// topics need, unless they exist, and replaces outdated functions. Any number of processes may call this at once.
    ///
    /// If everything is already installed, this call needs only the privileges that
    /// [`grants_sql`](crate::postgres::grants_sql) grants. A role with only those privileges does not upgrade
    /// the functions, and does not create a missing table for consumers. No role replaces those of a later release.
    ///
    /// # Errors
    /// [`FencedError`] with the server's message. The call can be repeated.
    pub async fn install(&self) -> Result<(), FencedError> {
        let mut guard = ConnectionGuard::acquire(&self.client.pool).await.map_err(refused)?;
        let mut tx = guard.begin(READ_COMMITTED).await.map_err(refused)?;
        let install_result =
            self.install_in(&mut tx).await.map_err(|error| TransactionError::Work(refused(error)));
        let result = finish(tx, install_result).await;
        guard.return_to_pool();
        result.map_err(|error| error.into_fenced(Report::Log))
    }

    /// Removes the selected marks, and returns how many. It needs the same rights as
    /// [`Marks::retire`](crate::postgres::Marks::retire).
    ///
    /// # Errors
    /// [`FencedError`] with the server's message. The call can be repeated.
    pub async fn retire(&self, marks: &Retirement) -> Result<u64, FencedError> {
        let mut guard = ConnectionGuard::acquire(&self.client.pool).await.map_err(refused)?;
        let mut tx = guard.begin(READ_COMMITTED).await.map_err(refused)?;

        let prefix = marks.prefix.as_str();
        let call = statement(AssertSqlSafe(retire_sql(&self.schema)))
            .bind(prefix)
            .bind(marks.min_token)
            .bind(marks.max_token);
        let removed = call.fetch_one(&mut tx).await.and_then(|row| row.try_get(0)).map(i64::unsigned_abs);

        let result = finish(tx, removed.map_err(error::retire_refused).map_err(TransactionError::Work)).await;
        guard.return_to_pool();
        result.map_err(|error| error.into_fenced(Report::Log))
    }

    /// Creates whatever is missing or outdated, under the lock that serialises installations.
    async fn install_in(&self, tx: &mut PgTransaction<'_>) -> sqlx::Result<()> {
        let schema = &self.schema;
        tx.execute(AssertSqlSafe(format!("{}, {FLUSH}", install::LOCK))).await?;

        // IF NOT EXISTS would need the right to create schemas, even if this one is there.
        let is_missing_query = statement("SELECT pg_catalog.to_regnamespace($1) IS NULL").bind(schema);
        let is_missing: bool = is_missing_query.fetch_one(tx).await?.try_get(0)?;
        if is_missing {
            tx.execute(AssertSqlSafe(format!("CREATE SCHEMA {schema}"))).await?;
        }

        tx.execute(AssertSqlSafe(install::missing_objects_sql(schema))).await?;
        Ok(())
    }

    /// Begins a transaction, [accepts](Self::accept) the writer's fencing token, runs `work`, and commits.
    ///
    /// The transaction has the session's isolation level. Above `READ COMMITTED`, repeat the call after a
    /// serialization failure, which [`sql_state`] shows.
    ///
    /// The mark is raised first, in a transaction of its own. So `work` sees everything that was committed under
    /// lower tokens, and other writes do not have to wait for `work`.
    ///
    /// # Errors
    /// [`FencedError`]. The transaction was rolled back, unless the error is `Unknown`, in which case it may
    /// have committed.
    pub async fn write<T, E, F>(&self, mark: &Mark, writer: impl Writer, work: F) -> Result<T, FencedError>
    where
        E: Into<Box<dyn Error + Send + Sync>>,
        F: AsyncFnOnce(&mut PgConnection) -> Result<T, E>,
    {
        // A term that is over fails here, before anything is sent.
        let (fence, _) = mark.present(&writer)?;
        let mut guard = ConnectionGuard::acquire(&self.client.pool).await.map_err(refused)?;
        // The first `BEGIN` adopts the statements before it, so a refusal leaves no aborted transaction.
        let begin = format!("{}; BEGIN; COMMIT; BEGIN", statements::raise(&self.schema, mark, fence));
        let mut tx = guard.begin(&begin).await.map_err(|error| convert(error, Report::Writer(&writer)))?;

        let work_result = match self.accept(&mut tx, mark, &writer).await {
            Ok(()) => work(&mut tx).await.map_err(|error| convert(error, Report::Writer(&writer))),
            Err(error) => Err(error),
        };
        let result = finish(tx, work_result.map_err(TransactionError::Work)).await;
        guard.return_to_pool();
        result.map_err(|error| error.into_fenced(Report::Writer(&writer)))
    }

    /// Checks the writer's fencing token against the mark, and raises the mark if the token is higher.
    ///
    /// Call this first in your own transaction. The transaction may then also write to tables that have a
    /// [`FenceTrigger`](crate::postgres::FenceTrigger) for this lease. Its
    /// [idle time](crate::postgres#idle-transactions) is limited.
    ///
    /// At the start of a term, also call this once outside of a transaction. Otherwise, the transaction that
    /// raises the mark blocks all others until it ends. See
    /// [`Marks::accept`](crate::postgres::Marks::accept).
    ///
    /// # Errors
    /// [`FencedError`]. The transaction can then only be rolled back.
    pub async fn accept(
        &self,
        tx: &mut PgConnection,
        mark: &Mark,
        writer: impl Writer,
    ) -> Result<(), FencedError> {
        let (fence, trusted_for) = mark.present(&writer)?;
        // `tx` may be outside of a transaction, so the query must have no parameters.
        let sql = AssertSqlSafe(statements::present(&self.schema, mark, fence, trusted_for));
        tx.execute(sql).await.map(drop).map_err(|error| convert(error, Report::Writer(&writer)))
    }
}
