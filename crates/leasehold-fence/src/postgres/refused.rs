//! Converts the errors of fenced transactions.

use leasehold_core::{Fence, FencedError, Mark, Stale};
use leasehold_postgres_locks::said;
use std::error::Error;
use tokio_postgres::error::SqlState;

/// How the mark of a slot fails if its table is missing, or closed to the role.
pub(crate) const NO_MARKS: [SqlState; 3] =
    [SqlState::INVALID_SCHEMA_NAME, SqlState::UNDEFINED_TABLE, SqlState::INSUFFICIENT_PRIVILEGE];

/// The server's error, and what to do. The client's error is not a `source()`, because it would repeat the same text.
#[derive(Debug, thiserror::Error)]
#[error("{}{}", said(.0), advice(.0.code()))]
struct Refused(tokio_postgres::Error);

/// The SQLSTATE of a [`FencedError::Failed`] that came from the server, for example to retry a transaction after a serialization failure.
#[must_use]
pub fn sql_state(error: &FencedError) -> Option<&SqlState> {
    let FencedError::Failed(error) = error else { return None };
    error.downcast_ref::<Refused>()?.0.code()
}

/// Converts the error of a statement in a transaction that is now rolled back. For statements on a table with a
/// [`FenceTrigger`](super::FenceTrigger), where the write itself is refused.
///
/// Errors that are not from the server become [`FencedError::Failed`].
pub fn refused(error: impl Into<Box<dyn Error + Send + Sync>>) -> FencedError {
    let error = match error.into().downcast::<tokio_postgres::Error>() {
        Ok(error) => *error,
        Err(other) => {
            return other.downcast::<FencedError>().map_or_else(FencedError::failed, |known| *known);
        }
    };
    let refusal = error.as_db_error().and_then(|db| by_fence(db.code().code(), db.detail()?));
    refusal.unwrap_or_else(|| FencedError::failed(Refused(error)))
}

/// Recognizes refusals by the functions of the marks. Their detail has one line each for the resource, the lease, and the two numbers.
pub(crate) fn by_fence(code: &str, detail: &str) -> Option<FencedError> {
    let mut detail = detail.split('\n');
    let mark = Mark::new(detail.next()?, detail.next()?).ok()?;
    let mut number = || detail.next()?.parse::<i64>().ok();
    let (presented, found) = (Fence::try_from(number()?).ok()?, number()?);
    let Ok(highest) = Fence::try_from(found) else {
        return Some(FencedError::unreadable(&mark, format!("{found} is not a fence token")));
    };
    match code {
        "LH001" => Some(Stale { presented, highest }.logged(&mark.resource).into()),
        "LH003" => Some(FencedError::Stray { presented, highest }),
        _ => None,
    }
}

pub(crate) fn advice(code: Option<&SqlState>) -> &'static str {
    let Some(code) = code else { return "" };
    let is = |codes: &[SqlState]| codes.contains(code);
    if is(&[SqlState::T_R_SERIALIZATION_FAILURE, SqlState::T_R_DEADLOCK_DETECTED]) {
        "; it conflicted with another fenced transaction: repeat it, and it is either accepted or refused as stale"
    } else if is(&[
        SqlState::INVALID_SCHEMA_NAME,
        SqlState::UNDEFINED_FUNCTION,
        SqlState::INSUFFICIENT_PRIVILEGE,
    ]) {
        "; if this is about the fence marks, install them in the database of the data (`leasehold doctor --migrate`), \
         and grant this role the privileges that `leasehold doctor --print-sql --role` prints"
    } else if code.code() == "LH002" {
        "; present the fence token first"
    } else {
        ""
    }
}
