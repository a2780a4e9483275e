//! When to retry a failed connection, for stores that reconnect by themselves.

use super::Backoff;
use crate::driver::link::backoff;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The first pause between two attempts.
const BACKOFF_BASE: Duration = Duration::from_millis(50);
/// The longest pause between two attempts.
const BACKOFF_CAP: Duration = Duration::from_millis(500);

/// When to reconnect after a connection was lost.
///
/// The pauses grow from 50 to 500 ms, with jitter, so that clients of the same server do not reconnect at the
/// same time. The caller can request an immediate first retry: see [`Self::lost`].
#[derive(Debug)]
pub struct Retry {
    backoff: Backoff,
    /// Whether a loss may be retried at once. Set initially and by [`Self::lasted`], and cleared by a loss or
    /// a failed attempt.
    is_stable: bool,
    /// When the next attempt is due, if one is scheduled.
    due: Option<Instant>,
}

impl Retry {
    /// Creates the state with no retry pending. The first connection counts as stable.
    #[must_use]
    pub fn new() -> Self {
        Self { backoff: backoff(BACKOFF_BASE, BACKOFF_CAP), is_stable: true, due: None }
    }

    /// Records that the connection was lost. The retry is due at once if `is_urgent` is set and the
    /// connection had been stable. Otherwise it follows the back-off, and a retry that is already scheduled
    /// keeps its time.
    pub fn lost(&mut self, is_urgent: bool) {
        let was_stable = std::mem::take(&mut self.is_stable);
        if was_stable && is_urgent {
            self.due = Some(now());
        } else if self.due.is_none() {
            self.failed();
        }
    }

    /// Records that an attempt failed, and schedules the next one.
    pub fn failed(&mut self) {
        self.is_stable = false;
        self.due = Some(now() + self.backoff.next_delay());
    }

    /// Records that an attempt succeeded. Until [`Self::lasted`] is called, another loss is not retried
    /// immediately: a server that closes each new connection would otherwise cause a tight reconnect loop.
    pub const fn done(&mut self) {
        self.due = None;
    }

    /// Records that the connection has proved stable, which resets the back-off.
    pub const fn lasted(&mut self) {
        self.is_stable = true;
        self.backoff.reset();
    }

    /// Returns when to retry; `None` if no retry is pending.
    #[must_use]
    pub const fn due(&self) -> Option<Instant> {
        self.due
    }
}

impl Default for Retry {
    fn default() -> Self {
        Self::new()
    }
}

/// Waits until `due`; forever if it is `None`.
pub async fn until(due: Option<Instant>) {
    match due {
        Some(due) => sleep_until(due).await,
        None => std::future::pending().await,
    }
}

/// Returns the present time, for pauses and polls.
#[doc(hidden)]
#[must_use]
#[allow(clippy::disallowed_methods, reason = "when to try again, not how long a lease lives")]
pub fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_is_immediate_only_if_urgent_and_stable() {
        let mut retry = Retry::new();
        assert!(retry.due().is_none());
        let mut is_immediate = |setup: fn(&mut Retry), is_urgent| {
            retry.done();
            setup(&mut retry);
            let at = now();
            retry.lost(is_urgent);
            retry.due().unwrap() - at < BACKOFF_BASE / 2
        };
        assert!(is_immediate(|_| {}, true));
        assert!(!is_immediate(|_| {}, true), "it had not lasted");
        assert!(is_immediate(Retry::lasted, true));
        assert!(!is_immediate(Retry::lasted, false), "nobody is in a hurry");
    }

    #[test]
    fn repeated_loss_does_not_postpone_pending_retry() {
        let mut retry = Retry::new();
        retry.failed();
        let due = retry.due();
        retry.lost(true);
        assert_eq!(retry.due(), due);
    }

    #[test]
    fn pauses_grow_with_jitter() {
        let pauses = || {
            let mut retry = Retry::new();
            let pause = |_| {
                let at = now();
                retry.failed();
                retry.due().unwrap() - at
            };
            (0..10).map(pause).collect::<Vec<_>>()
        };
        let (client_a, client_b) = (pauses(), pauses());
        assert!(client_a[9] >= BACKOFF_CAP / 2 && client_a[0] < client_a[9]);
        let differ = |(a, b): (&Duration, &Duration)| a.abs_diff(*b) > Duration::from_millis(1);
        assert!(client_a.iter().zip(&client_b).any(differ));
    }
}
