//! The fenced transaction of sqlx, and how it ends.

use super::{
    abandon::{CloseOnDrop, TransactionGuard},
    error::{code, is_refusal},
    transaction::{map_commit_error, undo_work},
};
use crate::postgres::{outage::MAX_STATEMENT_WAIT, refused::Report, statements::END_SESSION, turns::Loan};
use leasehold_core::{FencedError, internal::feed::destination::Session, resource::Request};
use leasehold_postgres_locks::{
    CommitError,
    work::{RELEASE, ROLLBACK_TO},
};
use sqlx::{Connection, Executor, PgConnection, PgTransaction};
use std::{
    fmt,
    ops::{Deref, DerefMut},
};
use tokio::time::timeout;
use tokio_postgres::error::SqlState;

/// A fenced transaction. Pass `&mut *tx` to your queries. Dropping it rolls it back.
///
/// Do not send `COMMIT` or `ROLLBACK` yourself: later statements would not be fenced, and nobody would settle
/// that commit. A nested `begin` gives sqlx's own `Transaction`, as a savepoint.
///
/// # Panics
/// If a nested `begin` fails or is dropped, sqlx rolls this transaction back. A later `&mut *tx` panics,
/// because its statement would commit without the fence. A function that has borrowed the connection escapes
/// that check, and must return at once.
#[must_use = "dropping a transaction rolls it back"]
pub struct Transaction {
    pub(super) guard: TransactionGuard,
    pub(super) request: Request,
    pub(super) _loan: Loan,
}

impl Transaction {
    /// Commits. If this future is dropped, the next transaction sees the final outcome.
    ///
    /// # Errors
    /// Like [`postgres::Transaction::commit`](crate::postgres::Transaction::commit), with this module's
    /// [`sql_state`](super::sql_state).
    pub async fn commit(self) -> Result<(), FencedError> {
        if !self.is_in_transaction() {
            return Err(FencedError::unknown(CommitError::Ended));
        }
        self.request.send(commit(self.guard)).await
    }

    /// Rolls back, and waits for that. A lost connection is no error, because it commits nothing.
    ///
    /// # Errors
    /// `Unknown` if your own statement has ended the transaction.
    pub async fn rollback(self) -> Result<(), FencedError> {
        roll_back(self.guard).await
    }

    /// See `Destination::roll_back`.
    pub(super) async fn abandon(self, is_outdated: bool) -> Session {
        let mut guard = self.guard;
        let mut rollback = CloseOnDrop::new(async move {
            let result = guard.get_mut().execute(if is_outdated { END_SESSION } else { ROLLBACK_TO }).await;
            // The handler may have hidden that a statement is outdated.
            let _ = guard.get_mut().clear_cached_statements().await;
            let _ = guard.end(PgTransaction::rollback).await;
            // A refusal may be the answer to the statement that was dropped.
            result.err().is_none_or(|error| is_refusal(&error))
        });
        match timeout(MAX_STATEMENT_WAIT, rollback.wait()).await {
            _ if is_outdated => Session::Outdated,
            Ok(true) => Session::Intact,
            Ok(false) | Err(_) => Session::Lost,
        }
    }

    /// Returns sqlx's transaction, and panics if sqlx has rolled that back.
    pub(super) fn inner(&mut self) -> &mut PgTransaction<'static> {
        assert!(
            self.is_in_transaction(),
            "a nested `begin` has failed or was dropped, so sqlx has rolled this transaction back; begin a new one"
        );
        self.guard.get_mut()
    }
}

async fn commit(mut guard: TransactionGuard) -> Result<(), FencedError> {
    let convert = |error| map_commit_error(error).into_fenced(Report::Nobody);
    // `COMMIT` alone would report success for a transaction that is aborted, or that the user has ended.
    let Err(error) = guard.get_mut().execute(RELEASE).await else {
        return guard.end(PgTransaction::commit).await.map_err(convert);
    };
    roll_back(guard).await?;
    match code(&error) {
        Some(SqlState::IN_FAILED_SQL_TRANSACTION) => Err(FencedError::failed(CommitError::Aborted)),
        _ => Err(convert(error)),
    }
}

async fn roll_back(mut guard: TransactionGuard) -> Result<(), FencedError> {
    let is_ended = undo_work(guard.get_mut()).await;
    let _ = guard.end(PgTransaction::rollback).await;
    if is_ended { Err(FencedError::unknown(CommitError::Ended)) } else { Ok(()) }
}

impl Deref for Transaction {
    type Target = PgConnection;

    fn deref(&self) -> &PgConnection {
        self.guard.get()
    }
}

impl DerefMut for Transaction {
    fn deref_mut(&mut self) -> &mut PgConnection {
        self.inner()
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Transaction").field(&self.request).finish()
    }
}
