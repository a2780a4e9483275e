//! Runs the user's work in a transaction, and detects whether the work ended that transaction.
//!
//! The work may send `COMMIT AND CHAIN`, or `ROLLBACK; BEGIN`. The transaction after that has neither our
//! locks nor our fencing token. A savepoint tells the two transactions apart, and can be tested even after a
//! statement has failed.

use crate::commit::{CommitError, forget};
pub use crate::commit::{classify_commit_error, is_gone};
use std::pin::Pin;
use tokio_postgres::Transaction;

/// The first statement of the transaction.
pub const SAVEPOINT: &str = "SAVEPOINT leasehold_transaction";
/// Sent before `COMMIT`. Fails if the work has ended the original transaction.
pub const RELEASE: &str = "RELEASE SAVEPOINT leasehold_transaction";
/// Sent before `ROLLBACK`. Fails if the work has ended the original transaction.
pub const ROLLBACK_TO: &str = "ROLLBACK TO SAVEPOINT leasehold_transaction";

/// An expression that makes the server end this transaction after five idle minutes, unless the session has
/// its own limit. Otherwise a paused process would keep its locks for as long as the pause lasts.
pub const LIMIT_IDLE: &str = "pg_catalog.set_config('idle_in_transaction_session_timeout',
    CASE WHEN pg_catalog.current_setting('idle_in_transaction_session_timeout') OPERATOR(pg_catalog.=) '0' THEN '5min'
    ELSE pg_catalog.current_setting('idle_in_transaction_session_timeout') END, true)";

/// An expression that makes the server end this transaction 30 s after its client's host has vanished, or after
/// the session's own `tcp_user_timeout`. A live host acknowledges the probes, however long its work takes.
///
/// Without the keepalives, the server would wait for two hours. They pause while an answer is unacknowledged,
/// and it would then wait for a quarter of an hour.
pub const LIMIT_SILENCE: &str = "pg_catalog.concat(pg_catalog.set_config('tcp_keepalives_idle', '10', true),
    pg_catalog.set_config('tcp_keepalives_interval', '5', true), pg_catalog.set_config('tcp_keepalives_count', '4', true),
    CASE WHEN pg_catalog.texteq(pg_catalog.current_setting('tcp_user_timeout'), '0')
    THEN pg_catalog.set_config('tcp_user_timeout', '30s', true) END)";

/// An always-true expression that makes this transaction's commit wait for the disk, if `synchronous_commit` is
/// off. Every other value waits already, and is kept. It lasts for the transaction, so it works behind a pooler.
pub const FLUSH: &str = "(SELECT CASE WHEN pg_catalog.texteq(pg_catalog.current_setting('synchronous_commit'), 'off') \
    THEN pg_catalog.set_config('synchronous_commit', 'on', true) IS NOT NULL ELSE true END)";

/// Sets the savepoint, in the same round trip as the first statement of `first`.
pub async fn begin<T>(tx: &Transaction<'_>, first: Pin<&mut impl Future<Output = T>>) -> T {
    // Statements are sent in the order in which they are first polled. The result of the savepoint can be
    // ignored: if it fails, so do all statements after it.
    let (_, output) = tokio::join!(tx.batch_execute(SAVEPOINT), first);
    output
}

/// Commits work that has succeeded, and rolls back work that has failed, in one round trip. The inner result
/// is `work_result`.
///
/// # Errors
/// [`CommitError`]. `Ended` replaces the work's own error, which would claim that everything was rolled back.
pub async fn finish<T, E>(
    tx: Transaction<'_>,
    work_result: Result<T, E>,
) -> Result<Result<T, E>, CommitError> {
    if work_result.is_err() {
        roll_back(tx).await?;
        return Ok(work_result);
    }
    match tx.batch_execute(&format!("{RELEASE}; COMMIT")).await.map_err(classify_commit_error) {
        Ok(()) => {
            // The transaction has ended, so `tx` must not send a ROLLBACK when it is dropped.
            forget(tx);
            Ok(work_result)
        }
        Err(error @ (CommitError::Aborted | CommitError::Ended)) => {
            // The RELEASE has failed, so the COMMIT was skipped, and a transaction may still be open.
            roll_back(tx).await?;
            Err(error)
        }
        Err(error) => Err(error),
    }
}

/// Rolls back and waits for that, so that the client is ready again when the caller gets the error.
async fn roll_back(tx: Transaction<'_>) -> Result<(), CommitError> {
    let Err(error) = tx.batch_execute(&format!("{ROLLBACK_TO}; ROLLBACK")).await else {
        forget(tx);
        return Ok(());
    };
    // The ROLLBACK was skipped, so send it alone. If the savepoint was missing, the work has ended our
    // transaction.
    let _ = tx.rollback().await;
    if error.code().is_some_and(is_gone) { Err(CommitError::Ended) } else { Ok(()) }
}
