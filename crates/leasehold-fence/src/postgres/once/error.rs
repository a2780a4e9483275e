//! The errors of exactly-once effects.
//!
//! A *slot* is one time at which a schedule is due. Its *mark* is a row that records that its effect is
//! committed.

use crate::postgres::refused::NO_MARKS;
use leasehold_postgres_locks::{CommitError, said as describe_error};
use tokio_postgres::Error;

/// The effect of a slot is not known to be committed. The call can be repeated after every error but
/// [`CommitError::Ended`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OnceError<E> {
    /// The effect failed. All its writes were rolled back, together with the mark of the slot.
    #[error("{0}")]
    Effect(E),
    /// The effect ran, but the commit failed or its outcome is unknown.
    #[error("{0}{advice}", advice = advice(.0))]
    Commit(#[from] CommitError),
    /// The table of the marks is missing, or this role may not use it. Nothing was written.
    #[error(
        "the slot cannot be marked ({message}); nothing was written: with the URL of the data's database, run \
         `leasehold doctor --migrate --store URL`, and grant this role the privileges that \
         `leasehold doctor --print-sql --role NAME --store URL` prints",
        message = describe_error(.0)
    )]
    NoMarks(#[source] Error),
    /// The server refused, or cannot be reached. Nothing was written.
    #[error("the slot could not be marked ({message}); nothing was written", message = describe_error(.0))]
    Postgres(#[source] Error),
    /// Another run of the slot stayed in its transaction for as long as this one waited. This run wrote
    /// nothing.
    #[error(
        "the slot is still being run by {by}; nothing was written: run it again later, or end that transaction"
    )]
    #[non_exhaustive]
    Busy {
        /// The session of the other run: its process, user, application and state.
        by: String,
    },
    /// The slot has no mark, and is older than marks are kept, so it may have taken effect already. Nothing was
    /// written.
    #[error("{}", crate::keep::TOO_OLD)]
    TooOld,
}

/// Returns the advice to append to the message of a failed commit.
const fn advice(error: &CommitError) -> &'static str {
    match error {
        // A repetition is not safe: what the effect wrote after it ended the transaction has no mark.
        CommitError::Ended => "",
        _ => "; run the slot again: it takes effect only if it has not done so yet",
    }
}

impl<E> OnceError<E> {
    /// Returns whether this run may have written something. `false` guarantees that it wrote nothing.
    ///
    /// The exception is work that sends `COMMIT` itself and then loses its connection: that commit cannot be
    /// noticed.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        matches!(self, Self::Commit(error) if error.is_unknown())
    }

    /// Classifies an error that occurred before the effect began.
    pub(super) fn from_setup_error(error: Error) -> Self {
        match error.code() {
            Some(code) if NO_MARKS.contains(code) => Self::NoMarks(error),
            _ => Self::Postgres(error),
        }
    }
}
