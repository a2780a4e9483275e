//! Decides whether a store that did not open is tried again, and when.
//!
//! For 10 s after a server was unreachable, a refused login is tried again, because the server may not have
//! loaded its users yet. If the server breaks off the connection, that is reported and tried again, although
//! a wrong TLS setting can be the cause.

use leasehold_core::{StoreErrorKind, backoff::Backoff, internal::link::backoff};
use std::{array, time::Duration};
use tokio::time::Instant;

/// The first pause between two attempts to reach a store that is not up yet.
const MIN_PAUSE: Duration = Duration::from_millis(250);
/// The longest such pause.
const MAX_PAUSE: Duration = Duration::from_secs(3);
/// The pauses before the quick retries of a caller that has no time to wait, so that one throttled request or
/// dropped connection does not fail its run.
const SHORT_PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(200)];
/// How long a server that has just come up may refuse valid credentials. Consul does, while it replays its
/// log.
const AUTH_WARM_UP: Duration = Duration::from_secs(10);
/// If a failed attempt took at least this long, the server may be a suspended database that is waking up.
const SLOW_ANSWER: Duration = Duration::from_secs(1);
/// How long to keep retrying a database that may be waking up, even if the caller asked not to wait.
const WAKE_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether a store is a local file or a server, which decides what failures are transient.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StoreKind {
    File,
    Server,
}

/// The retry policy for opening one store.
pub(super) struct Retries {
    started_at: Instant,
    /// How long the caller waits. `None`: as long as it takes.
    max_wait: Option<Duration>,
    store_kind: StoreKind,
    pauses: Backoff,
    short_pauses: array::IntoIter<Duration, 2>,
    /// When an attempt last found the server unavailable.
    last_down_at: Option<Instant>,
}

/// The decision to try again.
pub(super) struct Retry {
    pub(super) pause: Duration,
    /// Whether this retry waits for a store that is down, which the caller should tell the user.
    pub(super) is_waiting: bool,
}

impl Retries {
    pub(super) fn new(max_wait: Option<Duration>, store_kind: StoreKind) -> Self {
        let pauses = backoff(MIN_PAUSE, MAX_PAUSE);
        let short_pauses = SHORT_PAUSES.into_iter();
        Self { started_at: Instant::now(), max_wait, store_kind, pauses, short_pauses, last_down_at: None }
    }

    /// Decides whether to retry after an attempt that failed with `failure` and lasted for `took`. Returns
    /// `None` to give up.
    pub(super) fn after(&mut self, failure: &StoreErrorKind, took: Duration) -> Option<Retry> {
        let is_transient = self.record_and_classify(failure);
        if !is_transient {
            return None;
        }

        let remaining = self.remaining_wait();
        let is_waking = self.store_kind == StoreKind::Server
            && took >= SLOW_ANSWER
            && self.started_at.elapsed() < WAKE_UP_TIMEOUT;
        if is_waking || remaining.is_some() {
            let pause = self.pauses.next_delay().min(remaining.unwrap_or(Duration::MAX));
            return Some(Retry { pause, is_waiting: !is_waking });
        }

        // The caller has no time left to wait. Only a server that failed quickly gets a few more attempts.
        let pause = self.short_pauses.next()?;
        if self.store_kind == StoreKind::File || took >= SLOW_ANSWER {
            return None;
        }
        Some(Retry { pause, is_waiting: false })
    }

    /// Returns how much longer the caller waits, or `None` if its time is up.
    fn remaining_wait(&self) -> Option<Duration> {
        let Some(limit) = self.max_wait else { return Some(Duration::MAX) };
        let remaining = limit.saturating_sub(self.started_at.elapsed());
        if remaining.is_zero() { None } else { Some(remaining) }
    }

    /// Returns whether a retry may help. It records the time of an outage, because a denial is transient only
    /// within [`AUTH_WARM_UP`] of one.
    fn record_and_classify(&mut self, failure: &StoreErrorKind) -> bool {
        use StoreErrorKind::{Denied, Locked, NotWriting, ReadOnly, TimedOut, Unreachable};
        match failure {
            // For a file, only lock contention is transient. A server may start, be promoted, or find its
            // peers.
            _ if self.store_kind == StoreKind::File => matches!(failure, Locked(_)),
            Locked(_) | Unreachable | TimedOut(_) | ReadOnly | NotWriting(_) => {
                self.last_down_at = Some(Instant::now());
                true
            }
            Denied => self.last_down_at.is_some_and(|down| down.elapsed() < AUTH_WARM_UP),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use StoreErrorKind::{Denied, Unreachable};

    #[tokio::test(start_paused = true)]
    async fn retries_auth_failure_only_soon_after_outage() {
        let mut retries = Retries::new(None, StoreKind::Server);
        assert!(retries.after(&Denied, Duration::ZERO).is_none());
        assert!(retries.after(&Unreachable, Duration::ZERO).unwrap().is_waiting);
        assert!(retries.after(&Denied, Duration::ZERO).is_some());
        tokio::time::sleep(AUTH_WARM_UP).await;
        assert!(retries.after(&Denied, Duration::ZERO).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn zero_wait_retries_server_twice_and_file_never() {
        for (store_kind, expected) in [(StoreKind::Server, 2), (StoreKind::File, 0)] {
            let mut retries = Retries::new(Some(Duration::ZERO), store_kind);
            assert_eq!(std::iter::from_fn(|| retries.after(&Unreachable, Duration::ZERO)).count(), expected);
        }
    }
}
