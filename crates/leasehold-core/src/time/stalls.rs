//! Measures how often a runtime stalls, to help choose a ttl.

use crate::Timing;
use std::time::Duration;

/// The stalls of a runtime, measured by how late its timers fire.
///
/// While a runtime is stalled, no lease is renewed. If the stall outlasts the lease's local deadline, a
/// healthy holder loses its lease. From the longest stalls so far, this type estimates how often even longer
/// ones will occur. It assumes that the tail follows a power law, which is typical for pauses of schedulers,
/// garbage collectors and disks. The estimate only helps to choose a ttl; no lease depends on it.
#[derive(Debug, Clone, Default)]
pub struct Stalls {
    /// The total time that the samples cover.
    sampled_time: Duration,
    samples: usize,
    /// The longest stalls, in descending order.
    longest: Vec<Duration>,
}

/// How many of the longest stalls are kept. More would no longer belong to the tail.
const MAX_STALLS: usize = 32;
/// With fewer samples, rare events cannot be estimated.
const MIN_SAMPLES: usize = 100;
/// At most one in this many samples belongs to the tail.
const SAMPLES_PER_TAIL_ENTRY: usize = 10;
/// The lower bound of the power law's exponent. Below it, the distribution would have no mean.
const MIN_EXPONENT: f64 = 1.0;
/// The upper bound of the exponent. A steeper tail makes no practical difference to the estimate.
const MAX_EXPONENT: f64 = 10.0;
/// The interval, in seconds, beyond which an event counts as never occurring.
const MAX_INTERVAL_SECS: f64 = 100.0 * 365.0 * 86_400.0;
/// The resolution of timers. Shorter delays are rounded up to it.
const TIMER_RESOLUTION: Duration = Duration::from_millis(1);
/// [`Stalls::ttl`] allows for stalls of up to this multiple of the longest one observed. Beyond that, the
/// estimate is a guess.
const MAX_EXTRAPOLATION: u32 = 10;
/// The recommended ttls, in milliseconds.
const RECOMMENDED_TTLS_MS: [u64; 14] = [
    500, 1_000, 2_000, 3_000, 5_000, 10_000, 15_000, 20_000, 30_000, 60_000, 120_000, 300_000, 600_000,
    3_600_000,
];

impl Stalls {
    /// Adds a sample: a timer that was set `elapsed` ago has fired `delay` after its deadline. A delay below
    /// one millisecond counts as one millisecond.
    pub fn add(&mut self, elapsed: Duration, delay: Duration) {
        self.sampled_time += elapsed;
        self.samples += 1;

        let delay = delay.max(TIMER_RESOLUTION);
        if self.longest.len() == MAX_STALLS && self.longest.last().is_some_and(|shortest| delay <= *shortest)
        {
            return;
        }
        let index = self.longest.partition_point(|longer| *longer >= delay);
        self.longest.insert(index, delay);
        self.longest.truncate(MAX_STALLS);
    }

    /// Returns the longest stall observed so far, or zero if there are no samples.
    ///
    /// Compare it with [`Timing::longest_stall`], the longest stall that a lease can tolerate.
    #[must_use]
    pub fn longest(&self) -> Duration {
        self.longest.first().copied().unwrap_or_default()
    }

    /// Estimates the average time between stalls that last at least `length`.
    ///
    /// Only the longest stalls are considered. A `length` below the shortest of them is raised to it.
    ///
    /// Returns `None` if there are fewer than 100 samples, or if the estimate is 100 years or more.
    #[must_use]
    pub fn every(&self, length: Duration) -> Option<Duration> {
        if self.samples < MIN_SAMPLES {
            return None;
        }

        let tail = &self.longest[..self.longest.len().min(self.samples / SAMPLES_PER_TAIL_ENTRY)];
        let threshold = tail.last()?.as_secs_f64();
        let count = tail.len() as f64;
        let length_secs = length.as_secs_f64().max(threshold);

        // Fit the power law's exponent with Hill's estimator. An exponent of 2, for example, means that
        // stalls twice as long are four times as rare.
        let log_sum: f64 = tail.iter().map(|stall| (stall.as_secs_f64() / threshold).ln()).sum();
        let exponent = (count / log_sum).clamp(MIN_EXPONENT, MAX_EXPONENT);

        let expected_count = count * (length_secs / threshold).powf(-exponent);
        let observed_count = tail.iter().filter(|stall| stall.as_secs_f64() >= length_secs).count() as f64;
        // Never predict fewer stalls than have actually occurred.
        let seconds = self.sampled_time.as_secs_f64() / expected_count.max(observed_count);
        (seconds < MAX_INTERVAL_SECS).then(|| Duration::from_secs_f64(seconds))
    }

    /// Estimates the average time between lease losses that are caused by stalls.
    ///
    /// Every stall of at least [`Timing::longest_stall`] counts as a loss, and the store is assumed to
    /// respond immediately. Returns `None` in the same cases as [`every`](Self::every).
    #[must_use]
    pub fn loses(&self, timing: &Timing) -> Option<Duration> {
        let tolerated_stall = timing.longest_stall();
        self.every(tolerated_stall)
    }

    /// Recommends a ttl of at least `min_ttl`, based on the observed stalls.
    ///
    /// The candidates are round values from 500 ms to one hour. This method returns the shortest one that
    /// meets either condition:
    ///
    /// * The [estimated time between lease losses](Self::loses) is at least `min_loss_interval`, or is
    ///   `None`.
    /// * The lease tolerates a stall ten times as long as the longest one observed. Estimates for longer
    ///   stalls are too uncertain to justify slower takeovers.
    ///
    /// If no candidate qualifies, the result is one hour or `min_ttl`, whichever is longer.
    #[must_use]
    pub fn ttl(&self, min_ttl: Duration, min_loss_interval: Duration) -> Duration {
        let ttls = RECOMMENDED_TTLS_MS.map(Duration::from_millis);
        for ttl in ttls {
            if ttl >= min_ttl && self.is_long_enough(ttl, min_loss_interval) {
                return ttl;
            }
        }
        let [.., longest_ttl] = ttls;
        min_ttl.max(longest_ttl)
    }

    /// Returns whether stalls give no reason to choose a longer ttl than `ttl`.
    fn is_long_enough(&self, ttl: Duration, min_loss_interval: Duration) -> bool {
        let Ok(timing) = Timing::new(ttl) else {
            // Not reached: the caller passes only `RECOMMENDED_TTLS_MS`, which are all valid ttls.
            return true;
        };

        let longest_observed = self.longest();
        let extrapolation_limit = longest_observed.saturating_mul(MAX_EXTRAPOLATION);
        let tolerated_stall = timing.longest_stall();
        if tolerated_stall >= extrapolation_limit {
            return true;
        }

        let mean_loss_interval = self.loses(&timing);
        mean_loss_interval.is_none_or(|interval| interval >= min_loss_interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_millis(100);
    const DAY: Duration = Duration::from_hours(24);

    /// An hour of samples, of which the `k`th longest is `longest / k^(1/exponent)`: a power law.
    fn hour_of_samples(longest: Duration, exponent: f64) -> Stalls {
        let mut stalls = Stalls::default();
        for k in 1..=36_000 {
            stalls.add(PERIOD, longest.div_f64(f64::from(k).powf(1.0 / exponent)));
        }
        stalls
    }

    #[test]
    fn extrapolates_rare_stalls_from_samples() {
        // 200 ms once an hour, with an exponent of two: twice as long is four times as rare.
        let stalls = hour_of_samples(Duration::from_millis(200), 2.0);
        let hours = |ms| stalls.every(Duration::from_millis(ms)).unwrap().as_secs_f64() / 3600.0;
        assert!((0.5..2.0).contains(&hours(200)), "{}", hours(200));
        assert!((2.0..8.0).contains(&hours(400)), "{}", hours(400));
        assert!((12.0..60.0).contains(&hours(1000)), "{}", hours(1000));
    }

    #[test]
    fn predicts_no_loss_without_stalls_or_with_few_samples() {
        let mut calm = Stalls::default();
        for k in 0..36_000 {
            calm.add(PERIOD, Duration::from_micros(900 + k % 700));
        }
        let short = Timing::new(Duration::from_millis(300)).unwrap();
        assert_eq!(calm.loses(&short), None);
        assert_eq!(calm.ttl(Duration::ZERO, DAY), Duration::from_millis(500));

        let mut brief = Stalls::default();
        (0..20).for_each(|_| brief.add(PERIOD, Duration::from_secs(1)));
        assert_eq!(brief.loses(&short), None, "twenty samples are no statistics");
    }

    #[test]
    fn recommended_ttl_meets_loss_interval() {
        let stalls = hour_of_samples(Duration::from_millis(400), 2.0);
        let short = Timing::new(Duration::from_millis(500)).unwrap();
        assert!(stalls.loses(&short).unwrap() < Duration::from_hours(2), "it is lost again and again");
        let ttl = stalls.ttl(Duration::ZERO, DAY);
        assert!(stalls.loses(&Timing::new(ttl).unwrap()).is_none_or(|every| every >= DAY));
        assert!((Duration::from_secs(2)..=Duration::from_secs(5)).contains(&ttl), "{ttl:?}");
    }

    #[test]
    fn recommended_ttl_limits_extrapolation() {
        let mut stalls = Stalls::default();
        (1..=600).for_each(|k| stalls.add(PERIOD, Duration::from_millis(1500) / k));
        assert_eq!(stalls.ttl(Duration::from_secs(5), 30 * DAY), Duration::from_secs(30));
    }

    #[test]
    fn never_predicts_fewer_stalls_than_observed() {
        let mut stalls = Stalls::default();
        for k in 0..600 {
            stalls.add(PERIOD, if k % 60 == 0 { Duration::from_secs(2) } else { TIMER_RESOLUTION });
        }
        let every = stalls.every(Duration::from_secs(2)).unwrap();
        assert!((Duration::from_secs(3)..Duration::from_secs(9)).contains(&every), "{every:?}");
    }
}
