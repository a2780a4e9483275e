//! The task that undoes an attempt whose caller has left (I7).

use super::{
    Shared,
    settle::{self, Absence, SearchResult},
};
use leasehold_core::{AttemptId, Claim, LeaseName, Retry};
use std::{ops::ControlFlow, time::Duration};
use tokio::{sync::oneshot, time::timeout};

/// For how long an answer is awaited beyond its usual time, which saves the search.
const ANSWER_WITHIN: Duration = Duration::from_millis(250);

/// What is known about the attempt.
pub(super) enum AttemptState {
    /// Its request is in flight. The channel closes with the answer, which is then undone by another task.
    Unanswered(oneshot::Receiver<()>),
    Granted(Claim),
    /// An answer was lost, so a request may still arrive.
    Unknown,
}

pub(super) async fn run(
    shared: &Shared,
    name: &LeaseName,
    attempt: AttemptId,
    ttl: Duration,
    state: AttemptState,
) {
    let store = &shared.retried_store;
    let absence = match state {
        AttemptState::Unanswered(answer) => {
            let within = ANSWER_WITHIN + store.admission().latency() * 2;
            if timeout(within, answer).await.is_err() {
                settle::find_and_release(store, name, attempt).await;
            }
            return;
        }
        AttemptState::Granted(claim) => match settle::release_unused(store, &claim).await {
            SearchResult::Released | SearchResult::Absent => return,
            SearchResult::Unknown(_) => Absence::Proves,
        },
        AttemptState::Unknown => Absence::MustLast(shared.is_closing.subscribe()),
    };
    if !settle::undo(store, name, attempt, ttl, absence).await {
        let search = || async move {
            match settle::find_and_release(store, name, attempt).await {
                SearchResult::Unknown(Retry::Soon) => ControlFlow::Continue(()),
                _ => ControlFlow::Break(()),
            }
        };
        Box::pin(shared.leftover_attempts.repeat(store, shared.is_closing.subscribe(), search)).await;
    }
}
