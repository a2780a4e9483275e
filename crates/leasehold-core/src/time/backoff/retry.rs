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
/// The pauses grow from 50 to 500 ms, with jitter, so that clients of the same server do not return together.
/// The first retry after a loss is immediate, but only if it is urgent.
#[derive(Debug)]
pub struct Retry {
    backoff: Backoff,
    /// Whether the last connection stayed up long enough to count as stable.
    is_stable: bool,
    /// When the next attempt is due, if one is scheduled.
    due: Option<Instant>,
}

impl Retry {
    /// Creates the state with no retry pending.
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

    /// Records that an attempt succeeded. Until [`Self::lasted`], a further loss is not retried immediately:
    /// a server that closes each new connection would otherwise be asked in a hot loop.
    pub const fn done(&mut self) {
        self.due = None;
    }

    /// Records that the connection has proved stable, which resets the back-off.
    pub const fn lasted(&mut self) {
        self.is_stable = true;
        self.backoff.reset();
    }

    /// Returns when to retry; `None` if nothing was lost.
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
    fn an_urgent_try_is_at_once_and_the_next_only_after_calm() {
        let mut retry = Retry::new();
        assert!(retry.due().is_none());
        let mut is_at_once = |after: fn(&mut Retry), is_urgent| {
            retry.done();
            after(&mut retry);
            let at = now();
            retry.lost(is_urgent);
            retry.due().unwrap() - at < BACKOFF_BASE / 2
        };
        assert!(is_at_once(|_| {}, true));
        assert!(!is_at_once(|_| {}, true), "it had not lasted");
        assert!(is_at_once(Retry::lasted, true));
        assert!(!is_at_once(Retry::lasted, false), "nobody is in a hurry");
    }

    #[test]
    fn a_loss_that_is_told_again_does_not_put_off_what_is_due() {
        let mut retry = Retry::new();
        retry.failed();
        let due = retry.due();
        retry.lost(true);
        assert_eq!(retry.due(), due);
    }

    #[test]
    fn pauses_grow_and_differ_from_those_of_others() {
        let pauses = || {
            let mut retry = Retry::new();
            let pause = |_| {
                let at = now();
                retry.failed();
                retry.due().unwrap() - at
            };
            (0..10).map(pause).collect::<Vec<_>>()
        };
        let (ours, theirs) = (pauses(), pauses());
        assert!(ours[9] >= BACKOFF_CAP / 2 && ours[0] < ours[9]);
        let differ = |(a, b): (&Duration, &Duration)| a.abs_diff(*b) > Duration::from_millis(1);
        assert!(ours.iter().zip(&theirs).any(differ));
    }
}
