//! Keeps a store that cannot be reached from being called slow.
//!
//! During an outage, a request may spend all its time in the queue for admission, or in a driver's pause before
//! it reconnects. Its timeout says nothing about the store, so it gets the error that other requests have met.

use leasehold_core::{StoreError, StoreErrorKind, causes, internal::sync::lock};
use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

/// How long before a request an error still explains its timeout. A node retries more often than this, so an
/// older error means that the store has begun to hang.
const MAX_AGE: Duration = Duration::from_secs(5);

/// The last request of a node that found the store unreachable, until the store answers.
#[derive(Debug, Default)]
pub(super) struct Outage {
    /// Whether `last` applies. Answers are frequent, and change only this.
    is_ongoing: AtomicBool,
    last: Mutex<Option<(Instant, EarlierCause)>>,
}

/// The cause of an earlier request's error.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
struct EarlierCause(String);

impl Outage {
    pub(super) fn on_error(&self, error: &StoreError) {
        // An explained timeout is no news, and would keep the explanation from ageing.
        let is_explained = error.cause().is_some_and(|cause| cause.is::<EarlierCause>());
        if *error.kind() != StoreErrorKind::Unreachable || is_explained {
            return;
        }
        let text = error.cause().map(|cause| causes("", cause)).unwrap_or_default();
        *lock(&self.last) = Some((Instant::now(), EarlierCause(text.trim_start_matches(": ").to_owned())));
        self.is_ongoing.store(true, Ordering::Relaxed);
    }

    pub(super) fn on_answer(&self) {
        if self.is_ongoing.load(Ordering::Relaxed) {
            self.is_ongoing.store(false, Ordering::Relaxed);
        }
    }

    /// Returns the error to report in place of `timeout`, if the outage explains it.
    pub(super) fn explain(&self, timeout: &StoreError) -> Option<StoreError> {
        let &StoreErrorKind::TimedOut(waited) = timeout.kind() else { return None };
        let (at, cause) = lock(&self.last).clone()?;
        if !self.is_ongoing.load(Ordering::Relaxed) || at.elapsed() > waited.saturating_add(MAX_AGE) {
            return None;
        }
        let error = StoreError::new(StoreErrorKind::Unreachable, timeout.verb(), timeout.store())
            .with_unknown(timeout.is_unknown())
            .because(cause);
        Some(match timeout.lease() {
            Some(lease) => error.on(lease),
            None => error,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_core::Verb;

    #[tokio::test(start_paused = true)]
    async fn a_timeout_is_explained_only_by_a_recent_refusal_without_an_answer_since() {
        let outage = Outage::default();
        let timeout = StoreError::new(StoreErrorKind::TimedOut(Duration::from_secs(1)), Verb::Acquire, "db");
        let refusal = StoreError::new(StoreErrorKind::Unreachable, Verb::Renew, "db")
            .because(std::io::Error::other("connection refused"));
        outage.on_error(&timeout);
        assert_eq!(outage.explain(&timeout), None);

        outage.on_error(&refusal);
        tokio::time::advance(MAX_AGE).await;
        let explained = outage.explain(&timeout).unwrap();
        assert_eq!(
            explained.to_string(),
            "acquire on db: the store cannot be reached: connection refused (it may have taken effect)"
        );
        outage.on_error(&explained);
        tokio::time::advance(MAX_AGE).await;
        assert_eq!(outage.explain(&timeout), None);

        outage.on_error(&refusal);
        outage.on_answer();
        assert_eq!(outage.explain(&timeout), None);
    }
}
