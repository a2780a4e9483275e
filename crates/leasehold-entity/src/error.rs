//! The errors of this crate. Calls fail with a [`CallError`](leasehold_service::CallError) instead.

use leasehold_core::{Stale, causes};
use leasehold_runtime::{Lost, shards::ShardsError};
use leasehold_service::{NetworkError, Reason};
use std::{error::Error, fmt::Display};

/// The maximum length of a handler's error message, which must fit in an HTTP/2 header.
const MAX_ERROR_BYTES: usize = 500;

/// An error from using a database, or from loading or saving a checkpoint.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// An address or a setting is invalid, or the tables are missing or have a newer, unsupported schema.
    #[error("{0}")]
    Config(String),
    /// The database cannot be reached, or has failed.
    #[error("{0}")]
    Database(String),
    /// The value was not saved, because it is too large, fails a round trip through JSON, or was rejected by
    /// the database.
    #[error("{0}")]
    Invalid(String),
    /// The stored value has a different version, or cannot be deserialized into the requested type. The value
    /// is left unchanged.
    #[error("{0}")]
    Unreadable(String),
    /// The caller's term (its period of holding the lease) has ended.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// Another term has claimed the rows. The caller's term has been ended as a result.
    #[error(transparent)]
    Stale(#[from] Stale),
    /// The claim that allowed writing these rows is no longer valid. Either the same term has made a newer
    /// claim, or the database has lost commits.
    #[error("{0}")]
    Unclaimed(String),
}

leasehold_core::debug_as_message!(StorageError);

impl StorageError {
    /// Returns `true` if the outcome of a save is unknown: the value may have been stored despite this error.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        !matches!(self, Self::Config(_) | Self::Invalid(_) | Self::Unreadable(_))
    }
}

/// An error from starting to serve a kind (a type of entity).
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// The storage cannot be used for this kind, for one of these reasons:
    ///
    /// * A setting is invalid.
    /// * The database has failed.
    /// * The kind is assigned to another shard group.
    /// * The strict startup check found stored rows that do not match the program's types.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The network cannot serve, or joining the shard group failed.
    #[error(transparent)]
    Network(#[from] NetworkError),
}

leasehold_core::debug_as_message!(ServeError);

impl From<ShardsError> for ServeError {
    fn from(error: ShardsError) -> Self {
        Self::Network(error.into())
    }
}

/// Builds the reason that a caller gets when the handler of its call has failed. Long messages are truncated.
pub(crate) fn turn_error(why: impl Display) -> Reason {
    Reason::Turn(truncate_error(why.to_string()))
}

/// Formats an error together with its chain of sources.
pub(crate) fn with_causes(error: &(dyn Error + 'static)) -> String {
    let text = error.to_string();
    let Some(source) = error.source() else { return text };
    let suffix = causes(&text, source);
    text + &suffix
}

/// Cuts an error to at most [`MAX_ERROR_BYTES`], at a character boundary.
pub(crate) fn truncate_error(mut why: String) -> String {
    why.truncate(why.floor_char_boundary(MAX_ERROR_BYTES));
    why
}
