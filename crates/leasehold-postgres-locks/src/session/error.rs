//! The errors of session locks.
//!
//! The *silence* of a lock is how long the server waits for an unreachable holder before it ends the session.

use crate::{error_text::said, key::Key};
use std::{sync::Arc, time::Duration};

/// The lock was not acquired. Any connection that was opened for it has been closed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum NotLocked {
    /// Another session held the lock for the whole wait.
    #[error("{key} is locked by another session{}", describe_wait(*waited))]
    Busy {
        /// The lock.
        key: Key,
        /// How long this call has waited; zero if the lock was only tried.
        waited: Duration,
    },
    /// The statements of one connection reach different sessions of the server.
    #[error(
        "{key} was not locked: the connection goes through a pooler in transaction or statement mode, where \
         a session lock would remain on a session that other clients use. Use the address of the server \
         itself, or of a pool in session mode; or use a lease or an `exclusive` transaction, which work \
         behind every pooler"
    )]
    Pooled {
        /// The lock.
        key: Key,
    },
    /// The server is a standby. Its locks have no effect on the primary.
    #[error(
        "{key} was not locked: the server is a read-only standby, and the primary does not see its locks; \
         use the address of the primary"
    )]
    Standby {
        /// The lock.
        key: Key,
    },
    /// The server did not answer.
    #[error(
        "{key} was not locked: the server did not answer within {within:?}; \
         if its logins are slow, raise connect_timeout"
    )]
    TimedOut {
        /// The lock.
        key: Key,
        /// The timeout.
        within: Duration,
    },
    /// The [silence](super::WantedLock::silence), or session timeout, is outside of the supported range.
    #[error(
        "a silence of {0:?} is out of range: {min:?} to {max:?}",
        min = super::MIN_SILENCE,
        max = super::MAX_SILENCE
    )]
    Silence(Duration),
    /// The configuration cannot be used, for example because a certificate cannot be read. Nothing was sent.
    #[error("{0}")]
    Config(leasehold_core::StoreErrorKind),
    /// The server's transaction id is above the highest possible fencing token, which does not happen in
    /// practice.
    #[error("the server's transaction number cannot be used as a fence token: {0}")]
    Fence(leasehold_core::FenceRangeError),
    /// The server refused, or cannot be reached.
    #[error("{key} was not locked: {cause}", cause = said(error))]
    Postgres {
        /// The lock.
        key: Key,
        /// The error of the server or the system.
        error: tokio_postgres::Error,
    },
    /// The lock was granted, but its connection ended before it could be used.
    #[error(transparent)]
    Lost(SessionLost),
    /// The wait for a synchronous standby was cancelled. After a failover, the lock's fencing token could be
    /// issued again.
    #[error(
        "{key} was not locked: the wait for a synchronous standby was cancelled; check pg_stat_replication"
    )]
    Unreplicated {
        /// The lock.
        key: Key,
    },
}

leasehold_core::debug_as_message!(NotLocked);

/// Returns the clause about the wait in the message of [`NotLocked::Busy`]; empty if there was no wait.
fn describe_wait(waited: Duration) -> String {
    if waited.is_zero() { String::new() } else { format!(", and was not free within {waited:?}") }
}

impl NotLocked {
    /// Always returns `false`, because the outcome is known: the lock is not held. Even if the server grants
    /// the lock after the failure, closing the connection releases it.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        false
    }
}

/// The lock was held, but is lost or can no longer be trusted. Another session may hold it.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum SessionLost {
    /// The connection has ended, and with it the session and its lock.
    #[error("{key} is lost: its connection has ended ({why})")]
    Ended {
        /// The lock.
        key: Key,
        /// Why the connection ended.
        why: Arc<str>,
    },
    /// The server did not confirm the lock in time. It releases the lock when the session times out.
    #[error("{key} can no longer be trusted: the server did not confirm it within {silence:?}")]
    Silent {
        /// The lock.
        key: Key,
        /// How long the server waits for an unreachable host.
        silence: Duration,
    },
    /// The session exists, but does not hold the lock: another statement has unlocked it.
    #[error("{key} is lost: its session no longer holds it, because a statement there released it")]
    Unlocked {
        /// The lock.
        key: Key,
    },
    /// A statement reached another session, because of a pooler.
    #[error("{key} is lost: a pooler in transaction mode answers from another session")]
    Pooled {
        /// The lock.
        key: Key,
    },
    /// The query that confirms or releases the lock failed.
    #[error("{key} can no longer be trusted: the server did not confirm it ({cause})", cause = said(error))]
    Failed {
        /// The lock.
        key: Key,
        /// The error of the server or the connection.
        error: tokio_postgres::Error,
    },
}

leasehold_core::debug_as_message!(SessionLost);

impl SessionLost {
    /// Returns `true` if the server may keep the lock until it notices that the connection is closed.
    ///
    /// `false` means that the lock was released, or that its connection has ended. In either case, stop using
    /// the lock.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        matches!(self, Self::Silent { .. } | Self::Failed { .. } | Self::Pooled { .. })
    }
}
