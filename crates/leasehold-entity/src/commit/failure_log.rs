//! Logs a step that is repeated until it succeeds, so that it does not fail for ever in silence.

use crate::TARGET;
use std::{fmt::Display, time::Duration};
use tokio::time::Instant;

/// How long a step must fail until it is logged. The health checks already report an outage of the database.
const WARN_AFTER: Duration = Duration::from_secs(10);
/// How often the warning is repeated.
const REMIND_EVERY: Duration = Duration::from_mins(1);

/// The failures of one step.
#[derive(Default)]
pub(crate) struct FailureLog {
    /// When the next failure is logged. `None` unless the latest attempt has failed.
    warn_at: Option<Instant>,
}

impl FailureLog {
    /// Records the outcome of an attempt, and returns its value. `step` says what was attempted.
    pub(crate) fn record<T>(&mut self, step: &'static str, result: Result<T, impl Display>) -> Option<T> {
        let error = match result {
            Ok(value) => {
                self.warn_at = None;
                return Some(value);
            }
            Err(error) => error,
        };
        let now = Instant::now();
        if *self.warn_at.get_or_insert(now + WARN_AFTER) <= now {
            self.warn_at = Some(now + REMIND_EVERY);
            tracing::warn!(target: TARGET, step, %error, "a step of the entities keeps failing, and is repeated");
        }
        None
    }
}
