//! Estimates how long one kind of request takes, and from that how long it may wait in a queue. Actors and
//! entities (virtual actors, each with its own queue) use the same rule.
//!
//! Normally the estimate is optimistic: a call is refused only if it would miss its timeout even at the speed
//! of the fastest recent call. Once a call has missed its timeout because of the queue, there is *overload*.
//! Some calls must then fail, so the estimate turns cautious, and only calls with time to spare are admitted.
//! Otherwise the queue would grow until every call began at its last possible moment.

use std::time::Duration;
use tokio::time::Instant;

/// The number of recent durations that are kept. The estimate is their minimum, or their median under
/// overload.
const SAMPLES: usize = 5;
/// How long an estimate or an overload stays valid. Both must expire, because a request that is always
/// refused is never measured again.
const VALID_FOR: Duration = Duration::from_secs(10);

/// The longest and second longest answer times of a period.
#[derive(Debug, Clone, Copy, Default)]
struct TopTwo {
    first: Duration,
    second: Duration,
}

/// An overload, which lasts for [`VALID_FOR`].
#[derive(Debug, Clone, Copy)]
struct Overload {
    started_at: Instant,
    /// The timeout of the call that was late.
    timeout: Duration,
}

/// The recent durations of one kind of request. Missing samples count as zero.
#[derive(Debug, Clone, Default)]
pub struct Estimate {
    /// The times from the start of a request to its answer, the oldest first.
    answer_times: [Duration; SAMPLES],
    /// The times until the handler has returned, which may be after its answer.
    busy_times: [Duration; SAMPLES],
    /// The longest times until an answer in the current period, which lasts half of `VALID_FOR`.
    longest: TopTwo,
    /// The longest times until an answer in the previous period.
    previous_longest: TopTwo,
    /// When the current period began. `None` before the first sample.
    period_start: Option<Instant>,
    /// The latest overload, which may have expired.
    overload: Option<Overload>,
}

impl Estimate {
    /// Records a request that ended at `now`. Starts an overload if queueing made the request miss its
    /// timeout.
    ///
    /// - `timeout` is the caller's timeout.
    /// - `waited` is the time that the request spent in the queue.
    /// - `took` is the time from the start of its handler to its answer.
    /// - `busy` is the time from the start of its handler until the handler returned.
    pub fn add(&mut self, timeout: Duration, waited: Duration, took: Duration, busy: Duration, now: Instant) {
        for (samples, latest) in [(&mut self.answer_times, took), (&mut self.busy_times, busy)] {
            samples.rotate_left(1);
            samples[SAMPLES - 1] = latest;
        }

        self.update_longest(took, now);

        let is_late_because_of_queue = took < timeout && waited + took > timeout;
        if is_late_because_of_queue {
            self.on_late(timeout, now);
        }
    }

    /// Counts `took` among the longest times of the current period, after starting a new period if one is
    /// due.
    fn update_longest(&mut self, took: Duration, now: Instant) {
        let age = self.period_start.map_or(VALID_FOR, |start| now - start);
        if age >= VALID_FOR / 2 {
            self.previous_longest = if age < VALID_FOR { self.longest } else { TopTwo::default() };
            self.longest = TopTwo::default();
            self.period_start = Some(now);
        }
        let TopTwo { first, second } = self.longest;
        self.longest = TopTwo { first: first.max(took), second: second.max(first.min(took)) };
    }

    /// Records a call that was refused, or answered too late, because of the calls before it. This starts an
    /// overload for calls with up to twice its `timeout`, unless one already covers this call.
    pub fn on_late(&mut self, timeout: Duration, now: Instant) {
        if !self.is_overloaded(timeout, now) {
            self.overload = Some(Overload { started_at: now, timeout });
        }
    }

    /// Returns whether calls with this `timeout` are under overload. A late call says nothing about calls
    /// with a much longer timeout.
    pub(super) fn is_overloaded(&self, timeout: Duration, now: Instant) -> bool {
        self.overload
            .is_some_and(|overload| now - overload.started_at < VALID_FOR && timeout <= overload.timeout * 2)
    }

    /// Returns how long a call may wait in the queue.
    ///
    /// This is 90% of its spare time (`timeout` minus the expected handling time), or 75% under overload. For
    /// example, a call that takes 2 s and has a timeout of 10 s may wait for 7.2 s, or for 6 s under
    /// overload. The remainder lets the answer or the refusal reach the caller in time.
    #[must_use]
    pub fn allowed_wait(&self, timeout: Duration, now: Instant) -> Duration {
        let spare = timeout.saturating_sub(self.time_needed(timeout, now));
        if self.is_overloaded(timeout, now) { spare * 3 / 4 } else { spare * 9 / 10 }
    }

    /// Returns how long before the end of its `timeout` a call must begin.
    pub(super) fn time_needed(&self, timeout: Duration, now: Instant) -> Duration {
        // One kind may have both quick and slow requests, so under overload a call reserves the time of a
        // slow one. That is pointless if a slow one exceeds the timeout anyway. The margin is capped, so that
        // quick requests keep some time to wait.
        let slow_time = self.second_longest();
        let needs_margin = slow_time < timeout && self.is_valid(now) && self.is_overloaded(timeout, now);
        let margin = if needs_margin { slow_time.min(timeout * 3 / 4) } else { Duration::ZERO };
        margin.max(self.expected_time(self.answer_times, timeout, now))
    }

    /// Returns the second longest time of the last two periods. The longest is ignored, because it may be an
    /// outlier that a stall has caused.
    fn second_longest(&self) -> Duration {
        let lesser_first = self.longest.first.min(self.previous_longest.first);
        lesser_first.max(self.longest.second).max(self.previous_longest.second)
    }

    /// Returns how long a request delays those behind it.
    pub(super) fn cost(&self, timeout: Duration, now: Instant) -> Duration {
        self.expected_time(self.busy_times, timeout, now)
    }

    /// Returns the time to expect: the shortest of the samples, or under overload their median.
    fn expected_time(&self, mut samples: [Duration; SAMPLES], timeout: Duration, now: Instant) -> Duration {
        if !self.is_valid(now) {
            return Duration::ZERO;
        }
        samples.sort_unstable();
        let rank = if self.is_overloaded(timeout, now) { SAMPLES / 2 } else { 0 };
        samples[rank]
    }

    /// Returns whether the samples are recent enough to be used.
    fn is_valid(&self, now: Instant) -> bool {
        self.period_start.is_some_and(|start| now - start < VALID_FOR)
    }
}
