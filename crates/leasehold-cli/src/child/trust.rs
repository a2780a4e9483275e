//! Keeps the guard of a running command informed of the lease's deadline.

use super::{Child, ChildStatus};
use leasehold::store::{BootClock, Clock, Moment};
use rustix::process::Signal;
use std::{convert::Infallible, future::Future, time::Duration};
use tokio::time::sleep;

/// The bounds of the time between two readings of the deadline, which is an eighth of the time left. So even a late renewal
/// reaches the guard before the earlier deadline. The lower bound is the timer's resolution. The upper one is needed
/// because the timer does not count the time of a suspend.
const SHORTEST: Duration = Duration::from_millis(1);
const LONGEST: Duration = Duration::from_secs(1);

impl Child {
    /// What [`Self::has_lapsed`] means, for people.
    pub(crate) const LAPSED: &str = "this process was paused past its deadline, so the command was killed";

    /// Whether the guard caused `status`, because it did not learn of a renewal in time.
    pub(crate) fn has_lapsed(&self, status: ChildStatus) -> bool {
        status.code() == ChildStatus::Signalled(Signal::KILL.as_raw()).code() && self.guard.has_killed()
    }

    /// Sends the deadline, on [`BootClock`], to the guard whenever it changes. This never completes, and must be polled
    /// while the command runs. If this process is paused, the guard uses the last deadline that it got.
    ///
    /// A failed write is repeated at the next reading. A guard that was killed is replaced.
    pub fn keep_trusted<F: Fn() -> Moment>(&self, until: F) -> impl Future<Output = Infallible> + use<F> {
        let (guard, keeper, group) = (self.guard.clone(), self.keeper.clone(), self.group.clone());
        async move {
            let mut sent = None;
            loop {
                // After the deadline, the guard exits by itself, and needs no replacement.
                if until() > BootClock.now() && guard.is_missing(&group) {
                    let (guard, reaper, group) = (guard.clone(), keeper.reaper.clone(), group.clone());
                    keeper.call(move || guard.replace(&reaper, &group)).await;
                    sent = None;
                }
                let until = until();
                let left = until.since(BootClock.now());
                if sent != Some(until) && guard.set_deadline(until) {
                    sent = Some(until);
                }
                sleep(check_interval(left)).await;
            }
        }
    }
}

pub(super) fn check_interval(left: Duration) -> Duration {
    (left / 8).clamp(SHORTEST, LONGEST)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If a renewal comes more than one tick before the deadline, there is a reading in between.
    #[test]
    fn however_late_a_renewal_comes_there_is_a_reading_before_the_deadline() {
        let mut left = Duration::from_secs(3600);
        let mut readings = 0;
        while left > SHORTEST * 2 {
            left -= check_interval(left);
            readings += 1;
        }
        assert!(left >= SHORTEST && readings < 3700, "{left:?} left after {readings} readings");
    }
}
