//! Detects whether a connection is one session of the server, or goes through a pooler that shares sessions.

use leasehold_postgres_locks::pooler;
use std::time::Duration;
use tokio_postgres::{Client, Error};

/// Tells the user what does not work behind a pooler in transaction mode. The *crash witness* is the session
/// lock by which other processes notice at once that this one has ended.
pub(crate) const POOLER_NOTICE: &str = "the connection to PostgreSQL goes through a pooler in transaction mode, where \
                                 notifications and session locks do not work: changes of leases are found by polling \
                                 once a second, and there is no crash witness; use the address of the server itself, \
                                 or a pool in session mode";

/// Returns whether all statements of the connection `client` reach the same server session, as session locks
/// require.
///
/// `first_pid` is the pid that [`backend`] returned for the first statement of `client`. `other` is a second
/// connection to the same address, which competes for the pooler's sessions. `wait_timeout` limits each wait
/// for a session.
///
/// # Errors
/// The server's error, or the end of a connection.
pub async fn is_one_session(
    client: &Client,
    first_pid: i32,
    other: &Client,
    wait_timeout: Duration,
) -> Result<bool, Error> {
    pooler::is_one_session(client, first_pid, other, wait_timeout).await
}

/// Returns the pid of the server process that currently answers `client`.
///
/// # Errors
/// The server's error, or the end of the connection.
pub async fn backend(client: &Client) -> Result<i32, Error> {
    pooler::backend(client).await
}
