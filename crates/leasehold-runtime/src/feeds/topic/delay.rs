//! Decides when a replica warns that the records of a topic get their numbers late. It has no clock and no I/O.
//!
//! No request fails in either case, and no consumer sees a record that waits. So only the looks can tell.

use std::time::Duration;
use tokio::time::Instant;

/// Other replicas have the lock during their looks too, but never this long without moving the head.
const MAX_LOCK_TIME: Duration = Duration::from_secs(5);
const MAX_REST: Duration = Duration::from_secs(2);
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Why the records of a topic are late.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Delay {
    /// Another transaction has kept the looks from numbering for this long.
    Locked(Duration),
    /// The search for new records is so costly that the topic rests for this long.
    Resting(Duration),
}

#[derive(Debug, Default)]
pub(super) struct DelayMonitor {
    locked_since: Option<Instant>,
    warned_at: Option<Instant>,
}

impl DelayMonitor {
    /// Returns what to warn of. A look `is_stuck` if it has found the topic locked, and its head where it was.
    pub(super) fn on_look(&mut self, is_stuck: bool, rest: Duration, now: Instant) -> Option<Delay> {
        self.locked_since = is_stuck.then(|| self.locked_since.unwrap_or(now));
        let delay = match self.locked_since {
            Some(since) if now - since >= MAX_LOCK_TIME => Delay::Locked(now - since),
            _ if rest >= MAX_REST => Delay::Resting(rest),
            _ => return None,
        };
        if self.warned_at.is_some_and(|at| now - at < WARNING_INTERVAL) {
            return None;
        }
        self.warned_at = Some(now);
        Some(delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_lock_or_rest_is_reported_twice_a_minute() {
        let start = Instant::now();
        let seconds = Duration::from_secs;
        let mut monitor = DelayMonitor::default();
        let mut look = |at, is_stuck, rest| monitor.on_look(is_stuck, seconds(rest), start + seconds(at));
        assert_eq!([look(0, true, 0), look(4, false, 1), look(5, true, 0), look(9, true, 0)], [None; 4]);
        assert_eq!(look(10, true, 0), Some(Delay::Locked(seconds(5))));
        assert_eq!(look(39, true, 0), None);
        assert_eq!(look(40, true, 0), Some(Delay::Locked(seconds(35))));
        assert_eq!(look(70, false, 3), Some(Delay::Resting(seconds(3))));
    }
}
