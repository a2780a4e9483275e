//! Undoes an acquire attempt whose caller has left. If the store has granted it, the claim is released, so
//! that it does not block others for a whole ttl.

use super::{
    Shared,
    settle::{self, Absence, SearchResult},
};
use leasehold_core::{AttemptId, Claim, LeaseName, Retry};
use std::{ops::ControlFlow, time::Duration};
use tokio::{sync::oneshot, time::timeout};

/// How long to wait for an answer beyond twice the usual latency. Without an answer, the lease must be read
/// to learn whether the attempt was granted.
const ANSWER_MARGIN: Duration = Duration::from_millis(250);

/// What is known about the attempt.
pub(super) enum AttemptState {
    /// The request is in flight. The channel closes when the answer arrives, and another task then undoes the
    /// attempt.
    Unanswered(oneshot::Receiver<()>),
    Granted(Claim),
    /// An answer was lost, so a request may still arrive.
    Unknown,
}

/// Releases the attempt's claim, if it has one. Keeps retrying if the store is unreachable.
pub(super) async fn run(
    shared: &Shared,
    name: &LeaseName,
    attempt: AttemptId,
    ttl: Duration,
    state: AttemptState,
) {
    let store = &shared.short_timeout_store;
    let absence = match state {
        AttemptState::Unanswered(answer_rx) => {
            let answer_timeout = ANSWER_MARGIN + store.admission().latency() * 2;
            if timeout(answer_timeout, answer_rx).await.is_err() {
                // The answer is late, so search once now. The result can be ignored, because the attempt is
                // undone again when its request ends.
                settle::find_and_release(store, name, attempt).await;
            }
            return;
        }
        AttemptState::Granted(claim) => match settle::release_unused(store, &claim).await {
            SearchResult::Released | SearchResult::Absent => return,
            // The grant is known, so if the claim is missing later, it is gone for good.
            SearchResult::Unknown(_) => Absence::Conclusive,
        },
        AttemptState::Unknown => Absence::Inconclusive(shared.is_closing.subscribe()),
    };

    let is_settled = settle::undo(store, name, attempt, ttl, absence).await;
    if !is_settled {
        // The store has failed for a whole ttl. The claim may outlive the outage, so keep trying at long
        // intervals.
        let search = || async move {
            match settle::find_and_release(store, name, attempt).await {
                SearchResult::Unknown(Retry::Soon) => ControlFlow::Continue(()),
                _ => ControlFlow::Break(()),
            }
        };
        Box::pin(shared.leftover_attempts.repeat(store, shared.is_closing.subscribe(), search)).await;
    }
}
