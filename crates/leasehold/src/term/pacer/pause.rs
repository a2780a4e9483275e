//! Pauses the paced tasks of a thread after long polls, so that renewals run between those.
//!
//! Backlogs begin on many shards at once, and their first polls are not limited. Without pauses, those could
//! add up to a ttl. A mere yield would not do, because each step of a renewal would queue behind them again.

use std::{cell::Cell, time::Duration};
use tokio::time::Instant;

/// A thread pauses when its long polls add up to this time.
const PAUSE_AFTER: Duration = Duration::from_millis(400);
const MIN_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(500);
/// Urgent tasks pause so much less than any other, which lets them go first.
const HEAD_START: Duration = Duration::from_millis(4);
/// The tasks that have had a long poll pause up to so much longer.
const MAX_PENALTY: Duration = Duration::from_millis(16);
/// After this time, half of the penalty is left.
const PENALTY_HALVED_AFTER: Duration = Duration::from_secs(4);

thread_local! {
    /// The time of the long polls since the last pause.
    static BUSY: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// When urgent tasks may run again.
    static PAUSED_UNTIL: Cell<Option<Instant>> = const { Cell::new(None) };
}

pub(super) fn on_long_poll(now: Instant, took: Duration) {
    let busy = BUSY.take() + took;
    if busy >= PAUSE_AFTER {
        // The longer the polls, the fewer of them a renewal can wait for, so its round trips must fit a pause.
        let pause = MIN_PAUSE + (busy - PAUSE_AFTER) / 10;
        PAUSED_UNTIL.set(Some(now + pause.min(MAX_PAUSE)));
    } else {
        BUSY.set(busy);
    }
}

/// When a task may run again, if it has to pause now.
pub(super) fn end(
    now: Instant,
    last_long_poll: Option<Instant>,
    is_urgent: impl FnOnce() -> bool,
) -> Option<Instant> {
    let until = PAUSED_UNTIL.get()?;
    // The thread may have served a runtime with another clock before.
    if now >= until + HEAD_START + MAX_PENALTY || now + MAX_PAUSE < until {
        PAUSED_UNTIL.set(None);
        return None;
    }
    let penalty =
        |ended: Instant| MAX_PENALTY.div_f64(1.0 + (until - ended).div_duration_f64(PENALTY_HALVED_AFTER));
    let mut end = until;
    if !is_urgent() {
        end += HEAD_START + last_long_poll.map_or(Duration::ZERO, penalty);
    }
    (now < end).then_some(end)
}
