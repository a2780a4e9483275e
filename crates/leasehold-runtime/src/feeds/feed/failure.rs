//! Why a step of a consumer has failed, and what an operator can do about it.

use crate::{BoxError, observe::failure::truncate, term::panic_text};
use futures_util::FutureExt;
use leasehold_core::internal::feed::destination::{Cause, Session};
use std::{fmt::Display, panic::AssertUnwindSafe, time::Duration};
use tokio::time::timeout;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) cause: Cause,
    /// At most 1 KiB, and without a NUL, which a column of text refuses.
    pub(super) error: String,
    /// The position that passes over the obstacle.
    pub(super) skip_to: Option<String>,
    /// Anything but `Intact` means that the handler or its commit has failed, and that its session is blamed.
    pub(super) session: Session,
}

/// The error of a [`call`] that was dropped.
#[derive(Debug, thiserror::Error)]
#[error("{subject} has not returned within {limit:?}")]
pub(super) struct TimedOut {
    subject: &'static str,
    limit: Duration,
}

impl Failure {
    pub(super) fn new(cause: Cause, error: impl Display) -> Self {
        let error = truncate(&error.to_string().replace('\0', "\\0")).into_owned();
        Self { cause, error, skip_to: None, session: Session::Intact }
    }

    pub(super) fn with_skip_to(self, skip_to: Option<&str>) -> Self {
        Self { skip_to: skip_to.map(str::to_owned), ..self }
    }

    /// Returns whether a call of the handler or its commit has failed, whatever is blamed for that.
    pub(super) fn is_of_handler_call(&self) -> bool {
        self.cause.is_handler() || self.session != Session::Intact
    }

    /// Returns the error, and the step that it is from.
    pub(super) fn describe(&self) -> String {
        let step = match self.cause {
            Cause::Record => "the next record fails: ",
            Cause::Resume => "the handler cannot resume: ",
            Cause::Gap | Cause::Start | Cause::Shared => "",
            Cause::Source => "the source cannot be read: ",
            Cause::Database => match self.session {
                Session::Intact => "the offset cannot be kept: ",
                Session::Outdated => "a prepared statement is outdated, so its connection is replaced: ",
                Session::Lost => "the transaction was cut off: ",
            },
        };
        format!("{step}{}", self.error)
    }

    /// Returns the description and the remedy of a stall.
    pub(super) fn explain(&self) -> String {
        let remedy = match self.cause {
            Cause::Record => {
                "; mend the cause, or, if the record itself is bad, drop it with `leasehold feed skip`"
            }
            Cause::Gap if self.skip_to.is_some() => {
                "; if this is the right feed, accept the loss with `leasehold feed skip`"
            }
            Cause::Start => {
                "; if it had another name, move its offsets with `leasehold feed rename`, or else start at the oldest \
                 record with `leasehold feed rewind --to oldest`"
            }
            Cause::Shared => {
                "; give each environment its own offsets with `Database::in_schema`, or, if both schemas have the \
                 same data, give the new one to `leasehold feed reassign`"
            }
            _ => "",
        };
        self.describe() + remedy
    }
}

/// Runs the user's code, and turns its panic into an error. `subject` names that code.
pub(crate) async fn catch_panic<T>(
    subject: &str,
    call: impl Future<Output = Result<T, BoxError>>,
) -> Result<T, BoxError> {
    match AssertUnwindSafe(call).catch_unwind().await {
        Ok(result) => result,
        Err(panic) => Err(panic_text(subject, &*panic).as_ref().into()),
    }
}

/// Like [`catch_panic`], with a timeout.
pub(crate) async fn call<T>(
    subject: &'static str,
    limit: Duration,
    call: impl Future<Output = Result<T, BoxError>>,
) -> Result<T, BoxError> {
    match timeout(limit, catch_panic(subject, call)).await {
        Ok(result) => result,
        Err(_elapsed) => Err(TimedOut { subject, limit }.into()),
    }
}
