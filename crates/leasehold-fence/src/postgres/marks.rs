//! The marks of one schema, and transactions that check them.

use super::{
    Identifier, SCHEMA,
    idle::{IDLE, idle, keep_lower},
    number, refused,
};
use leasehold_core::{FencedError, Mark, Writer};
use leasehold_postgres_locks::{CommitError, commit};
use std::{error::Error, pin::pin};
use tokio_postgres::{Client, GenericClient, IsolationLevel, Transaction, types::Type};

/// Runs `work` in a new transaction, and commits it if the writer's fence is accepted and `work` succeeds. Short for [`Marks::write`] with
/// the schema `leasehold`.
///
/// ```no_run
/// # async fn example(client: &mut tokio_postgres::Client, term: leasehold_core::Grant) -> Result<(), Box<dyn std::error::Error>> {
/// use leasehold_fence::{Mark, postgres};
///
/// let invoices = Mark::new("invoices", "invoice-run")?;
/// postgres::write(client, &invoices, &term, async |tx| {
///     tx.execute("INSERT INTO invoice (customer, month) VALUES (7, '2026-05-01')", &[]).await
/// })
/// .await?;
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

/// Accepts and remembers the writer's fence, or fails. Call this in your own transaction, before its writes. Short for [`Marks::accept`]
/// with the schema `leasehold`.
///
/// # Errors
/// Like [`Marks::accept`].
pub async fn accept<C>(tx: &C, mark: &Mark, writer: impl Writer) -> Result<(), FencedError>
where
    C: GenericClient + Sync,
{
    Marks::default().accept(tx, mark, writer).await
}

/// The fence marks in one schema, in the same database as the data.
#[derive(Debug, Clone)]
pub struct Marks {
    /// Quoted.
    schema: String,
}

impl Default for Marks {
    /// The marks in the schema `leasehold`.
    fn default() -> Self {
        Self { schema: SCHEMA.to_owned() }
    }
}

impl Marks {
    /// The marks in another schema.
    #[must_use]
    pub fn in_schema(schema: &Identifier) -> Self {
        Self { schema: schema.to_string() }
    }

    /// Begins a transaction, accepts the writer's fence, runs `work`, and commits. `Ok` means committed.
    ///
    /// The fence is sent together with the first statement of `work`, so it costs no extra round trip. The server compares it first: if it
    /// is refused, no statement of `work` changes anything, and the future of `work` is dropped. Other effects of `work` may have begun by
    /// then.
    ///
    /// The transaction is always `READ COMMITTED`, so `work` sees everything that was committed under lower fences. For another isolation
    /// level, call [`accept`](Self::accept) in your own transaction.
    ///
    /// # Errors
    /// [`FencedError`]. Everything was rolled back, even if `work` failed. Only after `Unknown` may it have been committed.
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
        // Checked before anything is sent.
        mark.present(&writer)?;
        let begin = client.build_transaction().isolation_level(IsolationLevel::ReadCommitted).start();
        let tx = begin.await.map_err(refused)?;
        let worked = self.accept_and(&tx, mark, writer, work).await;
        if worked.is_err() {
            // Awaited, so that the client is ready again when the caller gets the error.
            let _ = tx.rollback().await;
            return worked;
        }
        match commit(tx).await {
            Ok(()) => worked,
            Err(unknown @ (CommitError::Unknown(_) | CommitError::Ended)) => {
                Err(FencedError::unknown(unknown))
            }
            Err(CommitError::Refused(error)) => Err(refused(error)),
            Err(aborted) => Err(FencedError::failed(aborted)),
        }
    }

    /// Runs `work` without waiting for the answer to the fence. The server handles statements in the order in which they are first polled.
    async fn accept_and<T, E, F>(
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
        let (mut accepted, mut worked) = (pin!(self.accept(tx, mark, writer)), pin!(work(tx)));
        let worked = tokio::select! {
            biased;
            accepted = &mut accepted => {
                accepted?;
                worked.await
            }
            worked = &mut worked => {
                // A refused fence also makes the statements of `work` fail, so the refusal is the error to return.
                accepted.await?;
                worked
            }
        };
        worked.map_err(refused)
    }

    /// Accepts and remembers the writer's fence, or fails. Call this in your own transaction, before its writes.
    ///
    /// Earlier writes in the same transaction are covered too, but are rolled back if this fails.
    ///
    /// At REPEATABLE READ and above, a transaction does not see what is committed after its snapshot, and the last transaction under a
    /// lower fence may commit while this call waits. So first call this on the client, outside of a transaction. That raises the mark, and
    /// a transaction that begins afterwards sees everything.
    ///
    /// # Errors
    /// [`FencedError`]. The transaction can then only be rolled back.
    pub async fn accept<C>(&self, tx: &C, mark: &Mark, writer: impl Writer) -> Result<(), FencedError>
    where
        C: GenericClient + Sync,
    {
        let (fence, trusted_for) = mark.present(&writer)?;
        // With explicit types, no statement is prepared. This matters behind a pooler, which may send the next statement to another
        // session.
        let answer = tx
            .query_typed(
                &format!("SELECT {}.fenced($2, $3, $4), {IDLE}", self.schema),
                &[
                    (&idle(trusted_for), Type::TEXT),
                    (&mark.resource.as_str(), Type::TEXT),
                    (&mark.lease.as_str(), Type::TEXT),
                    (&number(fence), Type::INT8),
                ],
            )
            .await
            .map_err(refused)?;
        keep_lower(tx, &answer, trusted_for).await
    }
}
