//! Ends the transaction of a handler, and finds out what has become of its session if it fails.
//!
//! Dropping a call ends nothing on the server. Its statement would go on, and keep the row of the offset locked
//! against the consumer's own report, and against the operator's skip.

use super::failure::TimedOut;
use crate::{BoxError, observe::resources::cause_of};
use leasehold_core::{
    FencedError,
    internal::feed::destination::{Destination, Session},
};
use std::{pin::pin, time::Duration};
use tokio::time::timeout;

/// A rollback that takes longer waits behind a statement, or its connection is silent.
const ROLLBACK_WAIT: Duration = Duration::from_secs(2);

/// Rolls back after the handler has failed with `error`.
pub(super) async fn roll_back<D: Destination>(
    opened: &D::Handle,
    tx: D::Transaction,
    error: &BoxError,
) -> Session {
    let terminate = D::terminate(opened, &tx);
    let mut rollback = pin!(D::roll_back(tx, &**error));
    match timeout(ROLLBACK_WAIT, &mut rollback).await {
        Ok(Session::Lost) => {
            // The server may not have noticed the loss.
            terminate.await;
            // A closed connection fails a statement at once, so a call that has timed out was waiting for something
            // else. The server has then ended the session for being idle.
            if error.is::<TimedOut>() { Session::Intact } else { Session::Lost }
        }
        Ok(session) => session,
        Err(_elapsed) => tokio::select! {
            biased;
            session @ (Session::Intact | Session::Outdated) = rollback => session,
            was_working = terminate => if was_working { Session::Intact } else { Session::Lost },
        },
    }
}

/// Why a commit has failed.
pub(super) struct CommitFailure {
    pub(super) error: String,
    /// Whether the commit may have happened.
    pub(super) is_in_doubt: bool,
    has_timed_out: bool,
}

impl CommitFailure {
    /// Returns the state of the session of a commit in doubt, given the result of [`Destination::terminate`].
    pub(super) const fn session(&self, was_working: bool) -> Session {
        if self.has_timed_out && was_working { Session::Intact } else { Session::Lost }
    }
}

pub(super) async fn commit(
    limit: Duration,
    commit: impl Future<Output = Result<(), FencedError>>,
) -> Result<(), CommitFailure> {
    let result = timeout(limit, commit).await;
    let has_timed_out = result.is_err();
    let result = result
        .unwrap_or_else(|_| Err(FencedError::unknown(format!("the commit got no answer within {limit:?}"))));
    result.map_err(|error| CommitFailure {
        error: cause_of(&error),
        is_in_doubt: error.is_unknown(),
        has_timed_out,
    })
}
