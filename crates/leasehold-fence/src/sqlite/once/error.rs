//! The errors of exactly-once effects.
//!
//! A *slot* is one time at which a schedule is due. Its *mark* is a row that records that its effect is
//! committed.

use crate::sqlite::work::{self, ENDED_MESSAGE};
use rusqlite::{Error, ErrorCode};

/// The effect of a slot is not known to be committed. The call can be repeated after every error but `Ended`.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OnceError<E> {
    /// The effect failed. All its writes were rolled back, together with the mark of the slot.
    #[error("{0}")]
    Effect(E),
    /// Another connection was writing for longer than this connection's `busy_timeout`. Nothing was written.
    #[error(
        "the slot could not be marked, because another connection is writing ({0}); nothing was written: try again, or \
         raise `busy_timeout`"
    )]
    Busy(#[source] Error),
    /// The effect ran, but the commit failed. [`Self::is_unknown`] tells whether it may still have been
    /// written.
    #[error("the commit failed ({0}); {outcome}; run the slot again: it takes effect only if it has not done so yet", outcome = describe_outcome(.0))]
    Commit(#[source] Error),
    /// The mark could not be written, for example because the file is read-only. Nothing was written.
    #[error("the slot could not be marked ({0}); nothing was written")]
    Sqlite(#[source] Error),
    /// The effect sent `COMMIT` or `ROLLBACK`, or SQLite rolled back after an error. Later statements of the
    /// effect ran without the mark. It contains the effect's error, if there was one.
    #[error("{ENDED_MESSAGE}, so it is unknown what was written")]
    Ended(Option<E>),
    /// The slot has no mark, and is older than marks are kept, so it may have taken effect already. Nothing was
    /// written.
    #[error("{}", crate::keep::TOO_OLD)]
    TooOld,
}

fn describe_outcome(commit_error: &Error) -> &'static str {
    if work::is_unknown(commit_error) {
        "it is unknown whether it reached the file"
    } else {
        "nothing was written"
    }
}

impl<E> OnceError<E> {
    /// Returns whether this run may have written something. `false` guarantees that it wrote nothing.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        match self {
            Self::Commit(error) => work::is_unknown(error),
            Self::Ended(_) => true,
            Self::Effect(_) | Self::Busy(_) | Self::Sqlite(_) | Self::TooOld => false,
        }
    }

    /// Classifies an error that occurred before the effect began.
    pub(super) fn from_setup_error(error: Error) -> Self {
        match error.sqlite_error_code() {
            Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => Self::Busy(error),
            _ => Self::Sqlite(error),
        }
    }
}
