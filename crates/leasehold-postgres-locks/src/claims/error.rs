//! The errors of row claims.

use crate::{commit::is_refusal, error_text::said};
use leasehold_core::Stale;
use std::time::Duration;

/// An error from claiming, renewing, finishing or giving back rows. The call may still have taken effect; see
/// [`is_unknown`](Self::is_unknown).
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ClaimError {
    /// The claim expired, and another worker has claimed the row since. Only that worker can finish it.
    #[error(transparent)]
    Stale(Stale),
    /// The row is not claimed: this claim was already finished or given back.
    #[error("the row is no longer claimed: this claim was already finished or given back")]
    NotClaimed,
    /// The row does not exist any more, or row security hides it from this role.
    #[error(
        "the row no longer exists; it was finished, or deleted by another program, unless row security hides it"
    )]
    NoRow,
    /// The row's fencing token is out of range, or is the highest possible one. The row was claimed, and is
    /// free again after the ttl.
    #[error(
        "a row of {table} has an invalid fence token; the rows of this call stay claimed until their ttl has passed: inspect the row, then repair it"
    )]
    FenceExhausted {
        /// The table.
        table: String,
    },
    /// The ttl is below 1 ms or above the maximum. Nothing was sent.
    #[error("a ttl of {0:?} is out of range: 1 ms to {max:?}", max = super::MAX_CLAIM_TTL)]
    Ttl(Duration),
    /// The server refused, or cannot be reached. [`is_unknown`](Self::is_unknown) tells which.
    #[error("a row claim operation failed: {cause}; {outcome}", cause = said(.0), outcome = outcome(.0))]
    Postgres(tokio_postgres::Error),
}

leasehold_core::debug_as_message!(ClaimError);

impl ClaimError {
    /// Returns whether the call may have changed rows. `false` guarantees that nothing was changed.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        match self {
            Self::Postgres(error) => !is_refusal(error),
            Self::FenceExhausted { .. } => true,
            Self::Stale(_) | Self::NotClaimed | Self::NoRow | Self::Ttl(_) => false,
        }
    }
}

/// Describes what a failed statement has done to the rows, for the error message.
fn outcome(error: &tokio_postgres::Error) -> &'static str {
    if is_refusal(error) { "nothing was changed" } else { "it is unknown whether rows were changed" }
}

impl From<tokio_postgres::Error> for ClaimError {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Postgres(error)
    }
}
