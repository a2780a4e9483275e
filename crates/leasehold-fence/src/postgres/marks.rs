//! The marks of one schema, and transactions that check them.
//!
//! A *mark* is the highest fencing token that a resource has accepted for a lease; a [`Mark`] identifies one
//! by resource and lease. A *term* is the time for which one holder has the lease, under one token.
//!
//! [`Marks::write`] sets a savepoint when it begins. If that is gone at the end, the user's work has ended
//! the transaction itself.

use super::{
    HAS_RAISED_COLUMN, Identifier, SCHEMA,
    idle::{SET_IDLE_TIMEOUT, idle_timeout_param, restore_lower_limit},
    known_fence::KnownFence,
    refused::{Report, commit, convert, not_committed, refused, refused_with, retire_advice},
    retire_sql,
};
use crate::Retirement;
use leasehold_core::{FencedError, Mark, Writer};
use leasehold_postgres_locks::work::{self as transaction, SAVEPOINT};
use std::{error::Error, pin::pin};
use tokio_postgres::{Client, GenericClient, IsolationLevel, Transaction, types::Type};

/// An SQL expression for whether the mark was raised. It tests whether the transaction has written anything,
/// so it is valid only if the transaction has done nothing but accept a fencing token.
pub(super) const HAS_RAISED_SQL: &str = "pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL";

/// Runs `work` in a new transaction, and commits it if the writer's fencing token is accepted and `work`
/// succeeds. Short for [`Marks::write`] with the schema `leasehold`.
///
/// <!-- recipe: api-plain-postgres -->
/// ```no_run
/// # async fn example(client: &mut tokio_postgres::Client, term: leasehold_core::Grant) -> Result<(), Box<dyn std::error::Error>> {
/// use leasehold_fence::{Mark, postgres};
///
/// let prices = Mark::new("prices", "price-feed")?;
/// postgres::write(client, &prices, &term, async |tx| tx.execute("UPDATE price SET cents = 350", &[]).await).await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// Like [`Marks::write`].
pub async fn write<T, E, F>(
    client: &mut Client,
    mark: &Mark,
    writer: impl Writer,
    work: F,
) -> Result<T, FencedError>
where
    E: Into<Box<dyn Error + Send + Sync>>,
    F: AsyncFnOnce(&Transaction<'_>) -> Result<T, E>,
{
    Marks::default().write(client, mark, writer, work).await
}

/// Checks the writer's fencing token against the mark, and raises the mark if the token is higher.
///
/// Call this in your own transaction, before its writes. Short for [`Marks::accept`] with the schema
/// `leasehold`.
///
/// # Errors
/// Like [`Marks::accept`].
pub async fn accept<C>(tx: &C, mark: &Mark, writer: impl Writer) -> Result<(), FencedError>
where
    C: GenericClient + Sync,
{
    Marks::default().accept(tx, mark, writer).await
}

/// Removes the selected marks, and returns how many. Short for [`Marks::retire`] with the schema `leasehold`.
///
/// # Errors
/// Like [`Marks::retire`].
pub async fn retire(client: &mut Client, marks: &Retirement) -> Result<u64, FencedError> {
    Marks::default().retire(client, marks).await
}

/// The fence marks in one schema, in the same database as the data.
#[derive(Debug, Clone)]
pub struct Marks {
    /// The quoted name of the schema.
    schema: String,
}

impl Default for Marks {
    /// Returns the marks in the schema `leasehold`.
    fn default() -> Self {
        Self { schema: SCHEMA.to_owned() }
    }
}

impl Marks {
    /// Returns the marks in another schema.
    #[must_use]
    pub fn in_schema(schema: &Identifier) -> Self {
        Self { schema: schema.to_string() }
    }

    /// Begins a transaction, accepts the writer's fencing token, runs `work`, and commits. `Ok` means
    /// committed.
    ///
    /// The first write under a new fencing token commits the raised mark before `work` begins. Other writes
    /// therefore need not wait for `work`, and lower tokens stay refused even if `work` fails.
    ///
    /// Later writes of a term pipeline the check with the first statement of `work`, which saves a round
    /// trip. The server runs the check first. If it refuses the token, no statement of `work` takes effect,
    /// and the future of `work` is dropped. Side effects outside of the database may have begun by then.
    ///
    /// The transaction is always `READ COMMITTED`, **even if the database's default is higher**, so that `work`
    /// sees everything that was committed under lower fencing tokens. If your data relies on a higher level,
    /// open a [`Database`](super::Database), or call [`accept`](Self::accept) in your own transaction.
    ///
    /// # Errors
    /// [`FencedError`]. The transaction was rolled back, unless the error is `Unknown`, in which case it may
    /// have committed. `Unknown` is also returned if `work` ends the transaction itself, but that cannot be
    /// detected if the connection is then lost. If this future is dropped, the transaction is rolled back,
    /// unless the commit was already sent.
    pub async fn write<T, E, F>(
        &self,
        client: &mut Client,
        mark: &Mark,
        writer: impl Writer,
        work: F,
    ) -> Result<T, FencedError>
    where
        E: Into<Box<dyn Error + Send + Sync>>,
        F: AsyncFnOnce(&Transaction<'_>) -> Result<T, E>,
    {
        // A term that is over fails here, before anything is sent.
        let (fence, trusted_for) = mark.present(&writer)?;
        let begin = client.build_transaction().isolation_level(IsolationLevel::ReadCommitted).start();
        let tx = begin.await.map_err(refused)?;

        let cache_entry = KnownFence::new(fence, &self.schema, mark);
        // If the mark is known to have this token already, `work` need not wait for the check. A bare token
        // (`trusted_for` is `None`) never relies on the cache: the same small number may be used with several
        // databases, which the cache cannot tell apart.
        let can_pipeline = trusted_for.is_some() && cache_entry.is_known();
        let work_result = if can_pipeline {
            transaction::begin(&tx, pin!(self.accept_pipelined(&tx, mark, &writer, work))).await
        } else {
            if let Err(error) = self.raise_and_accept(&tx, mark, &writer).await {
                // The rollback is awaited, so that the client is ready again when the caller gets the error.
                let _ = tx.rollback().await;
                return Err(error);
            }
            cache_entry.remember();
            work(&tx).await.map_err(|error| convert(error, Report::Writer(&writer)))
        };

        transaction::finish(tx, work_result)
            .await
            .map_err(|error| not_committed(error, Report::Writer(&writer)))?
    }

    /// Accepts the fencing token. If that raised the mark, it commits, and accepts the token again in a new
    /// transaction. No work may be sent meanwhile: if that commit failed, the work would run outside of any
    /// transaction.
    async fn raise_and_accept(
        &self,
        tx: &Transaction<'_>,
        mark: &Mark,
        writer: impl Writer,
    ) -> Result<(), FencedError> {
        let has_raised = transaction::begin(tx, pin!(self.check(tx, mark, &writer))).await?;
        if has_raised {
            tx.batch_execute(&format!("COMMIT AND CHAIN; {SAVEPOINT}")).await.map_err(refused)?;
            self.accept(tx, mark, writer).await?;
        }
        Ok(())
    }

    /// Checks the token and runs `work` concurrently, and succeeds only if both do. The check is polled
    /// first, because the server handles statements in the order in which they are first polled.
    async fn accept_pipelined<T, E, F>(
        &self,
        tx: &Transaction<'_>,
        mark: &Mark,
        writer: impl Writer,
        work: F,
    ) -> Result<T, FencedError>
    where
        E: Into<Box<dyn Error + Send + Sync>>,
        F: AsyncFnOnce(&Transaction<'_>) -> Result<T, E>,
    {
        let mut acceptance = pin!(self.accept(tx, mark, &writer));
        let mut work_future = pin!(work(tx));
        let work_result = tokio::select! {
            biased;
            check_result = &mut acceptance => {
                check_result?;
                work_future.await
            }
            work_result = &mut work_future => {
                // A refused fencing token also makes the statements of `work` fail, so the refusal is the
                // error to return.
                acceptance.await?;
                work_result
            }
        };
        work_result.map_err(|error| convert(error, Report::Writer(&writer)))
    }

    /// Checks the writer's fencing token against the mark, and raises the mark if the token is higher. Call
    /// this in your own transaction, before its writes.
    ///
    /// The call waits for transactions with lower tokens. It also limits the transaction's
    /// [idle time](super#idle-transactions). Earlier writes in the same transaction are fenced too: they are
    /// rolled back if the token is refused.
    ///
    /// At the start of a term, also call this once on the client, outside of a transaction. That raises the
    /// mark at once. Otherwise, the transaction that raises it keeps all others waiting until it ends, and
    /// a former holder can commit after your first read, or after your snapshot above `READ COMMITTED`.
    ///
    /// # Errors
    /// [`FencedError`]. The transaction can then only be rolled back.
    pub async fn accept<C>(&self, tx: &C, mark: &Mark, writer: impl Writer) -> Result<(), FencedError>
    where
        C: GenericClient + Sync,
    {
        self.check(tx, mark, writer).await.map(drop)
    }

    /// Removes the selected marks of all resources in one transaction, and returns how many were removed.
    ///
    /// Former holders are still refused afterwards; see [`Retirement`]. The server enforces this, so it also
    /// applies to programs built with earlier releases.
    ///
    /// * The marks must have been [installed](super::install_marks) by release 0.1.4 or later.
    /// * A role that does not own them needs `GRANT EXECUTE ON FUNCTION leasehold.retire_marks`.
    /// * Above `READ COMMITTED`, the first write under a new lease name fails with a serialization failure if
    ///   marks were removed since its snapshot.
    /// * The first call adds a trigger to the table of marks. That call waits up to 5 s for transactions that
    ///   are raising a mark, and blocks new ones until it finishes.
    ///
    /// # Errors
    /// [`FencedError`] with the server's message. The call can be repeated.
    pub async fn retire(&self, client: &mut Client, marks: &Retirement) -> Result<u64, FencedError> {
        let begin = client.build_transaction().isolation_level(IsolationLevel::ReadCommitted).start();
        let tx = begin.await.map_err(refused)?;

        let prefix = marks.prefix.as_str();
        let rows = tx
            .query_typed(
                &retire_sql(&self.schema),
                &[(&prefix, Type::TEXT), (&marks.min_token, Type::INT8), (&marks.max_token, Type::INT8)],
            )
            .await
            .map_err(|error| {
                let advice = retire_advice(error.code());
                refused_with(error, advice)
            })?;

        let removed: i64 = rows.first().map_or(Ok(0), |row| row.try_get(0)).map_err(refused)?;
        commit(tx).await.map(|()| removed.unsigned_abs())
    }

    /// Accepts the fencing token, and returns whether that raised the mark ([`HAS_RAISED_SQL`]). Also limits
    /// the transaction's idle time.
    async fn check<C>(&self, tx: &C, mark: &Mark, writer: impl Writer) -> Result<bool, FencedError>
    where
        C: GenericClient + Sync,
    {
        let (fence, trusted_for) = mark.present(&writer)?;
        // With explicit types, no statement is prepared. This matters behind a pooler, which may send the
        // next statement to another session.
        let rows = tx
            .query_typed(
                &format!("SELECT {}.fenced($2, $3, $4), {HAS_RAISED_SQL}, {SET_IDLE_TIMEOUT}", self.schema),
                &[
                    (&idle_timeout_param(trusted_for), Type::TEXT),
                    // The type `varchar` selects the function that waits with the rights of this role.
                    (&mark.resource.as_str(), Type::VARCHAR),
                    (&mark.lease.as_str(), Type::TEXT),
                    (&i64::from(fence), Type::INT8),
                ],
            )
            .await
            .map_err(|error| convert(error, Report::Writer(&writer)))?;
        restore_lower_limit(tx, &rows, trusted_for).await?;
        rows.first().map_or(Ok(false), |row| row.try_get(HAS_RAISED_COLUMN)).map_err(refused)
    }
}
