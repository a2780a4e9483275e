//! Detects whether a connection is one session of the server, or goes through a pooler that shares sessions.

use std::time::Duration;
use tokio::time::timeout;
use tokio_postgres::{Client, Error, error::SqlState};

/// How many times the sessions are compared. One comparison is enough on an idle pooler, but other clients
/// may interfere.
const CHECKS_PER_ATTEMPT: usize = 3;

/// How many attempts must time out before a pooler is assumed. A pooler without a free session keeps us
/// waiting every time, while one late answer may be due to a busy server or a paused process.
const ATTEMPTS: usize = 2;

/// The result of comparing the sessions of two connections.
enum Verdict {
    /// The connection under test has a session of its own.
    Dedicated,
    /// A pooler shares sessions between connections.
    Pooled,
    /// An answer was late, which proves neither.
    TimedOut,
}

/// Returns whether every statement of `ours` reaches the session that answered its first one, as session
/// locks require.
///
/// A pooler in transaction mode reassigns a session as soon as its transaction ends. So `other` begins a
/// transaction just after a statement on `ours`. Either it gets our session, or it occupies another one while
/// our next statement needs one. The backend process ids reveal both cases. If each connection has its own
/// session, the two never affect each other.
///
/// `ours` is the connection under test, and `other` is a second connection to the same address. `first` is
/// the id of the backend process that answered the first statement of `ours`: see [`backend`]. `within`
/// limits each wait for a session. If every attempt times out, a pooler is assumed and the result is `false`.
///
/// # Errors
/// The server's error, or the end of a connection.
pub async fn is_one_session(
    ours: &Client,
    first: i32,
    other: &Client,
    within: Duration,
) -> Result<bool, Error> {
    for _ in 0..ATTEMPTS {
        match compare_sessions(ours, first, other, within).await? {
            Verdict::Dedicated => return Ok(true),
            Verdict::Pooled => return Ok(false),
            Verdict::TimedOut => {}
        }
    }
    Ok(false)
}

/// One attempt of [`is_one_session`]. `ours` is the connection under test.
async fn compare_sessions(
    ours: &Client,
    first_pid: i32,
    other: &Client,
    within: Duration,
) -> Result<Verdict, Error> {
    for _ in 0..CHECKS_PER_ATTEMPT {
        if backend(ours).await? != first_pid {
            return Ok(Verdict::Pooled);
        }

        // The timeouts prevent a deadlock in a pool of one session, where our statement waits for the
        // transaction of `other` to end.
        let probe = timeout(within, async {
            other.batch_execute("BEGIN").await?;
            let other_pid = backend(other).await?;
            Ok::<_, Error>((other_pid, timeout(within / 2, backend(ours)).await))
        });
        let probe_result = probe.await;
        let rollback = timeout(within, other.batch_execute("ROLLBACK")).await;

        // In each of these matches, the outer `Err` is a timeout, and the inner one is a failed statement.
        let (other_pid, our_result) = match probe_result {
            Ok(Ok(results)) => results,
            // In statement mode, PgBouncer refuses transactions.
            Ok(Err(error)) if error.code() == Some(&SqlState::PROTOCOL_VIOLATION) => {
                return Ok(Verdict::Pooled);
            }
            Ok(Err(error)) => return Err(error),
            Err(_) => return Ok(Verdict::TimedOut),
        };
        match our_result {
            Ok(Err(error)) => return Err(error),
            // `other` got our session, which is conclusive even if our statement has timed out.
            _ if other_pid == first_pid => return Ok(Verdict::Pooled),
            // Our statement went to another session.
            Ok(Ok(our_pid)) if our_pid != first_pid => return Ok(Verdict::Pooled),
            Ok(Ok(_)) => {}
            Err(_) => return Ok(Verdict::TimedOut),
        }

        match rollback {
            Ok(Ok(())) => {}
            // A dedicated session would accept the rollback, so a failure is taken for a pooler.
            Ok(Err(_)) => return Ok(Verdict::Pooled),
            Err(_) => return Ok(Verdict::TimedOut),
        }
    }
    Ok(Verdict::Dedicated)
}

/// Returns the id of the server process that answers now, or 0 if the server returns no row.
///
/// # Errors
/// The server's error, or the end of the connection.
pub async fn backend(client: &Client) -> Result<i32, Error> {
    let rows = client.query_typed("SELECT pg_catalog.pg_backend_pid()", &[]).await?;
    rows.first().map_or(Ok(0), |row| row.try_get(0))
}
