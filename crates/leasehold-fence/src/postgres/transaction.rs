//! The fenced transaction of tokio-postgres, and how it ends.

use super::{
    outage,
    pool::Borrowed,
    refused::{Report, not_committed},
    statements::END_SESSION,
};
use leasehold_core::{FencedError, internal::feed::destination::Session, resource::Request};
use leasehold_postgres_locks::{
    CommitError,
    work::{RELEASE, ROLLBACK_TO, classify_commit_error, is_gone},
};
use std::{fmt, ops::Deref};

/// A fenced transaction. It dereferences to the pool's connection, and dropping it rolls it back.
///
/// Do not send `COMMIT` or `ROLLBACK` yourself: later statements would not be fenced, and nobody would settle
/// that commit. You may use savepoints.
#[must_use = "dropping a transaction rolls it back"]
pub struct Transaction<C: Send + 'static> {
    pub(super) borrowed: Borrowed<C>,
    pub(super) request: Request,
}

impl<C: Send + 'static> Transaction<C> {
    /// Commits. If this future is dropped, the next transaction sees the final outcome.
    ///
    /// # Errors
    /// `Unknown` if the answer was lost, or your own statement has ended the transaction. After any other
    /// error, it is rolled back. That includes a transaction in which a statement has failed.
    /// [`sql_state`](super::sql_state) shows a serialization failure, and `source` leads to the client's error.
    pub async fn commit(self) -> Result<(), FencedError> {
        let Self { mut borrowed, request } = self;
        let commit = async {
            let result = borrowed.client().batch_execute(&format!("{RELEASE}; COMMIT")).await;
            let Err(error) = result.map_err(classify_commit_error) else {
                borrowed.give_back();
                return Ok(());
            };
            if matches!(error, CommitError::Aborted) {
                // The aborted transaction may be one that the user has begun after committing ours.
                roll_back(borrowed).await?;
            }
            Err(not_committed(error, Report::Nobody))
        };
        request.send(commit).await
    }

    /// Rolls back, and waits for that. A lost connection is no error, because it commits nothing.
    ///
    /// # Errors
    /// `Unknown` if your own statement has ended the transaction.
    pub async fn rollback(self) -> Result<(), FencedError> {
        roll_back(self.borrowed).await
    }

    /// See `Destination::roll_back`.
    pub(super) async fn abandon(mut self, is_outdated: bool) -> Session {
        if is_outdated {
            drop(outage::answer(self.borrowed.client().batch_execute(END_SESSION)).await);
            return Session::Outdated;
        }
        if self.borrowed.roll_back().await { Session::Intact } else { Session::Lost }
    }

    pub(super) fn client(&mut self) -> &tokio_postgres::Client {
        self.borrowed.client()
    }
}

async fn roll_back<C: Send + 'static>(mut borrowed: Borrowed<C>) -> Result<(), FencedError> {
    match borrowed.client().batch_execute(&format!("{ROLLBACK_TO}; ROLLBACK")).await {
        Ok(()) => borrowed.give_back(),
        Err(error) if error.code().is_some_and(is_gone) => {
            return Err(FencedError::unknown(CommitError::Ended));
        }
        Err(_) => {}
    }
    Ok(())
}

// There is no `DerefMut`, because a transaction from `Client::transaction` would commit this one.
impl<C: Send + 'static> Deref for Transaction<C> {
    type Target = C;

    fn deref(&self) -> &C {
        self.borrowed.connection()
    }
}

impl<C: Send + 'static> fmt::Debug for Transaction<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Transaction").field(&self.request).finish()
    }
}
