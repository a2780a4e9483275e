//! Converts the errors of fenced transactions.
//!
//! A *mark* is the highest fencing token that a resource has accepted for a lease; a [`Mark`] is its key.

use leasehold_core::{
    Fence, FencedError, LeaseName, Mark, ResourceName, Stale, Writer, internal::error::chain,
};
use leasehold_postgres_locks::{CommitError, said as describe_error};
use std::error::Error;
use tokio_postgres::{Transaction, error::SqlState};

/// Our SQLSTATE for a fencing token that is lower than the mark.
const STALE_TOKEN: &str = "LH001";
/// Our SQLSTATE for a write to a guarded table without a token of its lease.
const MISSING_TOKEN: &str = "LH002";
/// Our SQLSTATE for a token that is implausibly far above the mark.
const STRAY_TOKEN: &str = "LH003";

/// The errors with which marking a slot fails if the table is missing, or the role may not use it.
pub(crate) const NO_MARKS: [SqlState; 3] =
    [SqlState::INVALID_SCHEMA_NAME, SqlState::UNDEFINED_TABLE, SqlState::INSUFFICIENT_PRIVILEGE];

/// Who learns of a stale token when the server's error is converted. An error that is a [`FencedError`]
/// already is not reported again.
#[derive(Clone, Copy)]
pub(crate) enum Report<'a> {
    Log,
    Writer(&'a dyn Writer),
    /// The result goes to an `Access`, which reports it.
    Nobody,
}

impl Report<'_> {
    fn send(self, mark: &Mark, stale: Stale) {
        match self {
            Self::Writer(writer) if writer.is_of(&mark.lease) => writer.refused(mark, stale),
            // The user's own statements may have presented the token of another lease.
            Self::Writer(_) | Self::Log => _ = stale.logged(&mark.resource),
            Self::Nobody => {}
        }
    }
}

/// Returns the SQLSTATE of a [`FencedError::Failed`] that came from the server, for example to retry a
/// transaction after a serialization failure.
#[must_use]
pub fn sql_state(error: &FencedError) -> Option<&SqlState> {
    chain(error).find_map(|cause| cause.downcast_ref::<tokio_postgres::Error>())?.code()
}

/// Converts the error of a failed statement to a [`FencedError`], and logs it if the token was stale.
///
/// Use it for writes to a table with a [`FenceTrigger`](super::FenceTrigger), where the statement itself
/// fails if the token is refused.
///
/// A `FencedError` is returned unchanged. Any other error that is not a refusal of the token becomes
/// [`FencedError::Failed`], even a lost connection. So do not pass it the error of a commit, which may have
/// succeeded: use [`commit`].
pub fn refused(error: impl Into<Box<dyn Error + Send + Sync>>) -> FencedError {
    convert(error, Report::Log)
}

/// Like [`refused`], but reports a stale token as `report` says.
pub(crate) fn convert(error: impl Into<Box<dyn Error + Send + Sync>>, report: Report<'_>) -> FencedError {
    let error = match error.into().downcast::<tokio_postgres::Error>() {
        Ok(error) => *error,
        Err(other) => {
            return other
                .downcast::<FencedError>()
                .map_or_else(FencedError::failed, |fenced_error| *fenced_error);
        }
    };
    let refusal =
        error.as_db_error().and_then(|db| parse_fence_refusal(db.code().code(), db.detail()?, report));
    if let Some(refusal) = refusal {
        return refusal;
    }
    let suffix = advice(error.code());
    refused_with(error, suffix)
}

/// Wraps an error as [`FencedError::Failed`], with `advice` appended to its message.
pub(super) fn refused_with(error: tokio_postgres::Error, advice: &str) -> FencedError {
    FencedError::explained(describe_error(&error) + advice, error)
}

/// Commits your own transaction.
///
/// Unlike [`Transaction::commit`], this fails if an earlier statement has failed, and distinguishes a
/// rejected commit from a lost response. Do not pass it a nested transaction (a savepoint), because it would
/// commit the outer one.
///
/// # Errors
/// [`FencedError::Failed`] if everything was rolled back, and otherwise [`FencedError::Unknown`].
pub async fn commit(tx: Transaction<'_>) -> Result<(), FencedError> {
    leasehold_postgres_locks::commit(tx).await.map_err(|error| not_committed(error, Report::Log))
}

/// Converts the error of a commit, distinguishing a definite rollback from an unknown outcome.
pub(super) fn not_committed(error: CommitError, report: Report<'_>) -> FencedError {
    match error {
        CommitError::Refused(error) => convert(error, report),
        error if error.is_unknown() => FencedError::unknown(error),
        error => FencedError::failed(error),
    }
}

/// Parses an error with which our SQL functions refuse a token, or returns `None` for any other error. Its
/// detail has four lines: the resource, the lease, the writer's token and the mark.
pub(crate) fn parse_fence_refusal(code: &str, detail: &str, report: Report<'_>) -> Option<FencedError> {
    let mut lines = detail.split('\n');
    let resource = ResourceName::from_stored(lines.next()?).ok()?;
    let mark = Mark { resource, lease: LeaseName::from_stored(lines.next()?).ok()? };

    let mut next_number = || lines.next()?.parse::<i64>().ok();
    let presented = Fence::try_from(next_number()?).ok()?;
    let stored_mark = next_number()?;
    let Ok(highest) = Fence::try_from(stored_mark) else {
        return Some(FencedError::unreadable(&mark, format!("{stored_mark} is not a fence token")));
    };

    match code {
        STALE_TOKEN => {
            let stale = Stale { presented, highest };
            report.send(&mark, stale);
            Some(stale.into())
        }
        STRAY_TOKEN => Some(FencedError::Stray { presented, highest }),
        _ => None,
    }
}

/// Returns the advice to append to the message of an error with this SQLSTATE, or an empty string.
pub(crate) fn advice(code: Option<&SqlState>) -> &'static str {
    let Some(code) = code else { return "" };
    let is_any_of = |codes: &[SqlState]| codes.contains(code);
    if is_any_of(&[SqlState::T_R_SERIALIZATION_FAILURE, SqlState::T_R_DEADLOCK_DETECTED]) {
        "; it conflicted with another fenced transaction: repeat it, and it is either accepted or refused as \
         stale"
    } else if is_any_of(&[
        SqlState::INVALID_SCHEMA_NAME,
        SqlState::UNDEFINED_FUNCTION,
        SqlState::INSUFFICIENT_PRIVILEGE,
    ]) {
        "; if this is about the fence marks, install them in the database of the data (`leasehold doctor \
         --migrate --store URL`), and grant this role the privileges that `leasehold doctor --print-sql \
         --role NAME --store URL` prints"
    } else if code.code() == MISSING_TOKEN {
        "; present the fence token first"
    } else {
        ""
    }
}

/// Returns the advice for an error of `retire`. The usual grants do not include the function that removes
/// marks.
pub(crate) fn retire_advice(code: Option<&SqlState>) -> &'static str {
    if code == Some(&SqlState::INSUFFICIENT_PRIVILEGE) {
        "; the owner of the marks can allow this with GRANT EXECUTE ON FUNCTION leasehold.retire_marks TO \
         this role"
    } else {
        advice(code)
    }
}
