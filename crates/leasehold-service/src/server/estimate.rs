//! How long one kind of request takes, and so how long it may wait. Actors and the keys of entities use the same rule.
//!
//! A call is refused only if it would be late even at the best of the latest times. Once a call has been late, there is
//! *overload*: some calls must fail, so only those get in that have a margin. Otherwise all would begin at their last moment.

use std::time::Duration;
use tokio::time::Instant;

const SAMPLES: usize = 5;
/// A request that is always refused is not measured, so neither an estimate nor an overload may last.
const VALID_FOR: Duration = Duration::from_secs(10);

/// The latest times of one kind of request. Those that are not yet known count as zero.
#[derive(Debug, Clone, Default)]
pub struct Estimate {
    until_answer: [Duration; SAMPLES],
    /// A handler may go on after its answer.
    until_free: [Duration; SAMPLES],
    /// The two longest times of the current period and of the one before it, the longest first.
    longest: [[Duration; 2]; 2],
    period_began: Option<Instant>,
    /// When the overload began, and the timeout of the call that was late.
    overload: Option<(Instant, Duration)>,
}

impl Estimate {
    /// Notes a request that has `waited`, then `took` so long until its answer, and has kept the handler `busy` until `now`.
    pub fn add(&mut self, timeout: Duration, waited: Duration, took: Duration, busy: Duration, now: Instant) {
        for (samples, latest) in [(&mut self.until_answer, took), (&mut self.until_free, busy)] {
            samples.rotate_left(1);
            samples[SAMPLES - 1] = latest;
        }
        let age = self.period_began.map_or(VALID_FOR, |began| now - began);
        if age >= VALID_FOR / 2 {
            let before = if age < VALID_FOR { self.longest[0] } else { Default::default() };
            (self.longest, self.period_began) = ([Default::default(), before], Some(now));
        }
        let [first, second] = self.longest[0];
        self.longest[0] = [first.max(took), second.max(first.min(took))];
        if took < timeout && waited + took > timeout {
            self.on_late(timeout, now);
        }
    }

    /// Notes a call that was refused, or answered too late, because of those before it.
    pub fn on_late(&mut self, timeout: Duration, now: Instant) {
        if !self.is_overloaded(timeout, now) {
            self.overload = Some((now, timeout));
        }
    }

    /// That a hasty call was late says nothing about patient ones.
    pub(super) fn is_overloaded(&self, timeout: Duration, now: Instant) -> bool {
        self.overload.is_some_and(|(began, late)| now - began < VALID_FOR && timeout <= late * 2)
    }

    /// How long a call may wait. The rest of its spare time is for the way back of the answer or the refusal.
    #[must_use]
    pub fn allowed_wait(&self, timeout: Duration, now: Instant) -> Duration {
        let spare = timeout.saturating_sub(self.needs(timeout, now));
        if self.is_overloaded(timeout, now) { spare * 3 / 4 } else { spare * 9 / 10 }
    }

    /// How long before the end of its `timeout` a call must begin.
    pub(super) fn needs(&self, timeout: Duration, now: Instant) -> Duration {
        // One kind may have quick and slow requests. A single slow one may have met a stall, so the second longest counts.
        let [[a, b], [c, d]] = self.longest;
        let slow = a.min(c).max(b).max(d);
        // No margin saves a request that is slower than the timeout, and the quick ones must keep some time to wait.
        let counts = slow < timeout && self.is_valid(now) && self.is_overloaded(timeout, now);
        let for_slow = if counts { slow.min(timeout * 3 / 4) } else { Duration::ZERO };
        for_slow.max(self.expect(self.until_answer, timeout, now))
    }

    /// How long a request delays those behind it.
    pub(super) fn cost(&self, timeout: Duration, now: Instant) -> Duration {
        self.expect(self.until_free, timeout, now)
    }

    /// The shortest; under overload, the median.
    fn expect(&self, mut samples: [Duration; SAMPLES], timeout: Duration, now: Instant) -> Duration {
        samples.sort_unstable();
        let rank = if self.is_overloaded(timeout, now) { SAMPLES / 2 } else { 0 };
        if self.is_valid(now) { samples[rank] } else { Duration::ZERO }
    }

    fn is_valid(&self, now: Instant) -> bool {
        self.period_began.is_some_and(|began| now - began < VALID_FOR)
    }
}
