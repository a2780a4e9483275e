//! Estimates a server's clock from the times in its answers. New fencing tokens are derived from this
//! estimate.
//!
//! After a store has lost data, the next token is higher than the lost ones if the server's clock shows at
//! least 5 ms and one round trip more than when the last lost lease was granted. Consul, Kubernetes and S3
//! report whole seconds, so they need 2 s more. If a lease's tokens were ahead of the clock, that lead must
//! pass too. They get ahead if the clock is set back, or if a resource reports a higher token.

use crate::{BootClock, Clock, Moment, SystemWallClock, WallClock};
use std::{
    sync::atomic::{AtomicI64, Ordering},
    time::{Duration, SystemTime},
};

const MILLISECOND: Duration = Duration::from_millis(1);
const NANOS_PER_MILLI: u64 = 1_000_000;
/// Stands for `None` in the atomic offset, until the server has reported a time.
const UNKNOWN_OFFSET: i64 = i64::MIN;

/// An estimate of a server's clock: the time that it last reported, plus the time elapsed since. Use this to
/// implement [`Driver::time`](super::Driver::time).
///
/// With [`learn`](Self::learn), the estimate has two bounds, provided that both clocks have advanced equally
/// since the last request:
///
/// - It is never behind the server's clock. Otherwise a server that lost its latest fencing tokens could
///   issue them again.
/// - It is ahead by at most the request's round trip plus 1 ms.
///
/// With [`learn_seconds`](Self::learn_seconds), it can exceed either bound by up to a second.
#[derive(Debug)]
pub struct ServerClock {
    /// Nanoseconds by which the server's time since 1970 is ahead of [`BootClock`], or [`UNKNOWN_OFFSET`].
    offset_nanos: AtomicI64,
}

impl Default for ServerClock {
    fn default() -> Self {
        Self { offset_nanos: AtomicI64::new(UNKNOWN_OFFSET) }
    }
}

impl ServerClock {
    /// Updates the estimate from a response. `time` is the server's reported time since 1970, and `sent_at`
    /// is the reading of [`BootClock`] when the request was sent.
    pub fn learn(&self, time: Duration, sent_at: Moment) {
        // The server read its clock after `sent_at`, and may have cut off a fraction of a millisecond. So its
        // time at `sent_at` was at most one millisecond more than it reported.
        let upper_bound = i64::try_from(time.saturating_add(MILLISECOND).as_nanos()).unwrap_or(i64::MAX);
        self.offset_nanos.store(upper_bound.saturating_sub_unsigned(sent_at.as_nanos()), Ordering::Relaxed);
    }

    /// Like [`Self::learn`], for a server that reports whole seconds, as in the `Date` header. The estimate
    /// is corrected only if it lies outside the reported second, so it reaches sub-second precision after a
    /// few responses.
    ///
    /// The first estimate is this host's wall clock, if that is within the reported second. Without this,
    /// all processes that start within one second would have the same estimate, and issue the same fencing
    /// tokens. As a result, the estimate can be behind the server by as much as the host's clock is, but by
    /// less than a second.
    pub fn learn_seconds(&self, time: Duration, sent_at: Moment) {
        let received_at = BootClock.now();
        if self.time().is_none()
            && let Ok(host_time) = SystemWallClock.time().duration_since(SystemTime::UNIX_EPOCH)
        {
            self.learn(host_time, received_at);
        }
        self.learn_seconds_at(time, sent_at, received_at);
    }

    /// Keeps the estimate if it was within the reported second at some moment of the request. Otherwise
    /// resets it to the end of that second, which cannot be behind the server.
    fn learn_seconds_at(&self, time: Duration, sent_at: Moment, received_at: Moment) {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let upper_bound = time + Duration::from_secs(1);
        let agrees = self.time_at(received_at).is_some_and(|estimate| estimate >= ms(time))
            && self.time_at(sent_at).is_some_and(|estimate| estimate <= ms(upper_bound));
        if !agrees {
            self.learn(upper_bound, sent_at);
        }
    }

    /// Returns the server's time, in milliseconds since 1970; `None` if it has not reported any.
    #[must_use]
    pub fn time(&self) -> Option<u64> {
        self.time_at(BootClock.now())
    }

    fn time_at(&self, now: Moment) -> Option<u64> {
        let offset_nanos = self.offset_nanos.load(Ordering::Relaxed);
        if offset_nanos == UNKNOWN_OFFSET {
            return None;
        }
        Some(now.as_nanos().saturating_add_signed(offset_nanos) / NANOS_PER_MILLI)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tries every sub-millisecond offset between the two clocks, and every moment at which the server reads
    /// its clock.
    #[test]
    fn the_estimate_is_never_behind_the_servers_clock() {
        assert_eq!(ServerClock::default().time(), None);
        let step = Duration::from_micros(100);
        let (boot, since_1970) = (Moment::from_nanos(5_000 * 1_000_000), Duration::from_hours(490_000));
        let server_millis = |phase: u32, at: Moment| {
            u64::try_from((since_1970 + phase * step + at.since(boot)).as_millis()).unwrap()
        };
        for (phase, send_steps, reply_steps, idle_steps) in
            (0..10_000).map(|n| (n % 10, n / 10 % 10, n / 100 % 10, n / 1_000))
        {
            let clock = ServerClock::default();
            let sent_at = boot.after(send_steps * step);
            let answered_at = sent_at.after(reply_steps * step);
            clock.learn(Duration::from_millis(server_millis(phase, answered_at)), sent_at);
            let now = answered_at.after(idle_steps * step);
            let (estimate, actual) = (clock.time_at(now).unwrap(), server_millis(phase, now));
            assert!((actual..=actual + 2).contains(&estimate), "{estimate} at {actual}");
        }
    }

    #[test]
    fn first_estimate_uses_host_clock_if_within_reported_second() {
        let host = || SystemWallClock.time().duration_since(SystemTime::UNIX_EPOCH).unwrap();
        let estimate = |ahead: u64| {
            let (clock, sent_at) = (ServerClock::default(), BootClock.now());
            clock.learn_seconds(Duration::from_secs(host().as_secs() + ahead), sent_at);
            Duration::from_millis(clock.time().unwrap())
        };
        // Retry, because two readings may straddle a second boundary.
        assert!((0..10).any(|_| estimate(0) <= host() + 2 * MILLISECOND));
        assert!(estimate(3_600) > host() + Duration::from_secs(3_000));
    }

    #[test]
    fn whole_second_reports_converge_from_above() {
        let (clock, day) = (ServerClock::default(), Duration::from_hours(24));
        let at = |ms: u64| Moment::from_nanos(ms * 1_000_000);
        let mut previous_lead = 1_001;
        for now in (300..20_000).step_by(170) {
            let reported = Duration::from_secs((day + Duration::from_millis(now)).as_secs());
            clock.learn_seconds_at(reported, at(now), at(now + 3));
            let ahead = clock.time_at(at(now)).unwrap() - u64::try_from(day.as_millis()).unwrap() - now;
            assert!(ahead <= previous_lead, "{ahead} ms ahead after {previous_lead}");
            previous_lead = ahead;
        }
        assert!(previous_lead < 20, "{previous_lead} ms ahead");
        // The estimate follows when the server's clock is stepped forward or back.
        for actual in [Duration::from_hours(30), Duration::from_hours(20)] {
            clock.learn_seconds_at(actual, at(20_000), at(20_000));
            let estimate = Duration::from_millis(clock.time_at(at(20_000)).unwrap());
            assert!(
                estimate >= actual && estimate - actual < Duration::from_millis(1_100),
                "{estimate:?} at {actual:?}"
            );
        }
    }
}
