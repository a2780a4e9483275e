//! An adaptive limit on the requests in flight, above which new callers must wait.
//!
//! At a saturated store, the latency is proportional to the requests in flight. So the limit is scaled to
//! keep the latency of acquire requests at a target, which is long enough for full batches. If even the
//! lowest limit misses the target, the store is slow or far, and the target rises.

#[cfg(test)]
mod tests;

use std::time::Duration;
use tokio::time::Instant;

/// The highest limit, which is also the initial one.
pub(crate) const MAX_LIMIT: usize = 256;
/// The lowest limit. Up to this many requests in flight count as *minimal concurrency*.
const MIN_LIMIT: f64 = 4.0;
/// A limit of which less than half is used decays to this value, or to what [`IDLE_RATE`] requires if that is
/// more. Otherwise a burst would flood the store before the first slow answer could lower the limit.
const IDLE_LIMIT: f64 = 24.0;
/// The requests per second that an underused limit must still allow. This matters for a slow store, because
/// the limit grows only with each round trip.
const IDLE_RATE: f64 = 128.0;
/// The factor by which each answer shrinks an underused limit.
const IDLE_DECAY: f64 = 0.9;
/// The moving average gives each new latency sample a weight of `1 / SMOOTHING`.
const SMOOTHING: u32 = 4;
/// The lowest latency target. Every target is this value times a power of two, so that the nodes of a
/// saturated store arrive at the same target and do not outbid each other.
const MIN_TARGET: Duration = Duration::from_millis(100);
/// How long requests must miss the target at minimal concurrency before it is raised, as a multiple of the
/// target. Other nodes need some round trips to lower their limits and drain their requests.
const SLOW_AFTER_TARGETS: u32 = 5;
/// The longest such delay. It also applies while requests that need no admission keep the count above the
/// lowest limit.
const CROWDED_AFTER: Duration = Duration::from_secs(5);
/// How long a latency measured at minimal concurrency stays valid. It expires because other nodes' load may
/// have inflated it.
const UNLOADED_LATENCY_MAX_AGE: Duration = Duration::from_secs(30);

/// An acquire request that has ended.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    pub(super) latency: Duration,
    /// The requests in flight when it was sent, including itself.
    pub(super) in_flight: f64,
    /// The limit at that time.
    pub(super) limit: f64,
    /// The requests still in flight when it ended.
    pub(super) in_flight_at_end: f64,
    pub(super) has_succeeded: bool,
}

/// The limit on the requests in flight, with the latency measurements from which it is derived.
#[derive(Debug)]
pub(super) struct ConcurrencyLimit {
    limit: f64,
    /// The latency that the limit is adjusted to achieve.
    target: Duration,
    /// The moving average of the latency of successful requests. `None` before the first success.
    latency: Option<Duration>,
    /// Since when requests have missed the target at minimal concurrency.
    slow_since: Option<Instant>,
    /// Since when requests have missed the target at the lowest limit, but above minimal concurrency.
    crowded_since: Option<Instant>,
    /// The lowest latency since the target was last met or raised.
    quickest_miss: Duration,
    /// The last latency at minimal concurrency, and when it was measured.
    unloaded: Option<(Duration, Instant)>,
}

impl Default for ConcurrencyLimit {
    fn default() -> Self {
        Self {
            limit: MAX_LIMIT as f64,
            target: MIN_TARGET,
            latency: None,
            slow_since: None,
            crowded_since: None,
            quickest_miss: Duration::MAX,
            unloaded: None,
        }
    }
}

impl ConcurrencyLimit {
    pub(super) const fn get(&self) -> f64 {
        self.limit
    }

    /// Returns the average latency, or zero before the first success.
    pub(super) fn latency(&self) -> Duration {
        self.latency.unwrap_or_default()
    }

    /// Returns whether another request may be sent while `in_flight` are outstanding.
    pub(super) fn allows(&self, in_flight: usize) -> bool {
        (in_flight as f64) < self.limit
    }

    /// Adapts the limit to a finished request. A failure counts only if it took longer than the target.
    pub(super) fn update(&mut self, now: Instant, sample: Sample) {
        if sample.has_succeeded {
            self.on_success(now, sample);
        } else if sample.latency > self.target {
            self.decrease(sample, sample.latency);
        }
        self.limit = self.limit.clamp(MIN_LIMIT, MAX_LIMIT as f64);
    }

    /// Adds a successful request to the latency estimates, and adapts the target to them. Returns the new
    /// average.
    fn record_latency(&mut self, now: Instant, sample: Sample) -> Duration {
        let average = match self.latency {
            Some(previous) => (previous * (SMOOTHING - 1) + sample.latency) / SMOOTHING,
            None => {
                // The first answer sets the initial target, with headroom.
                self.raise_target(sample.latency * 2);
                sample.latency
            }
        };
        self.latency = Some(average);
        if sample.in_flight <= MIN_LIMIT {
            self.unloaded = Some((sample.latency, now));
        }
        // Halve the target only if it then still exceeds twice the average.
        if average < self.target / 4 {
            self.lower_target();
        }
        average
    }

    /// Adapts the limit to a successful request.
    fn on_success(&mut self, now: Instant, sample: Sample) {
        let average = self.record_latency(now, sample);
        let is_half_used = sample.in_flight.max(sample.in_flight_at_end) * 2.0 >= self.limit;
        let idle_limit = IDLE_LIMIT.max(IDLE_RATE * average.as_secs_f64());
        // Take the lower value, so that the target counts as missed only if both the average and this sample
        // miss it.
        let latency = average.min(sample.latency);
        if latency <= self.target {
            self.forget_misses();
            self.increase(sample, average.max(sample.latency));
        } else {
            let is_target_out_of_reach = self.record_miss(now, sample);
            if is_target_out_of_reach {
                // Slower answers have waited behind other nodes' requests. A target that covered them would
                // exceed the targets of those nodes, which would then raise theirs in turn.
                self.raise_target(self.quickest_miss);
            } else {
                self.decrease(sample, latency);
            }
        }
        if !is_half_used && self.limit > idle_limit {
            self.limit = idle_limit.max(self.limit * IDLE_DECAY);
        }
    }

    /// Records a sample that missed the target. Returns whether the target must rise, because it has been
    /// missed for too long: see [`SLOW_AFTER_TARGETS`] and [`CROWDED_AFTER`].
    fn record_miss(&mut self, now: Instant, missed: Sample) -> bool {
        self.quickest_miss = self.quickest_miss.min(missed.latency);
        if missed.in_flight <= MIN_LIMIT {
            let delay = CROWDED_AFTER.min(self.target * SLOW_AFTER_TARGETS);
            now - *self.slow_since.get_or_insert(now) >= delay
        } else {
            missed.limit <= MIN_LIMIT && now - *self.crowded_since.get_or_insert(now) >= CROWDED_AFTER
        }
    }

    /// Handles callers that keep giving up before their answers arrive. Halves the target, unless a recent
    /// sample shows that even the unloaded store would miss the halved target.
    pub(super) fn on_waste(&mut self, now: Instant) {
        let may_meet_lower_target = self
            .unloaded
            .is_none_or(|(latency, at)| latency < self.target / 2 || now - at > UNLOADED_LATENCY_MAX_AGE);
        if may_meet_lower_target {
            self.lower_target();
        }
    }

    fn lower_target(&mut self) {
        self.target = MIN_TARGET.max(self.target / 2);
    }

    /// Doubles the target until it reaches `at_least`, and forgets the misses of the old target.
    fn raise_target(&mut self, at_least: Duration) {
        self.forget_misses();
        while self.target < at_least {
            self.target *= 2;
        }
    }

    const fn forget_misses(&mut self) {
        self.slow_since = None;
        self.crowded_since = None;
        self.quickest_miss = Duration::MAX;
    }

    /// Raises the limit. Far below the target, it becomes one more than the old limit or the requests in
    /// flight, whichever is higher. Otherwise it grows in proportion to the headroom, plus one. The additive
    /// step evens out the shares of the nodes.
    fn increase(&mut self, sample: Sample, latency: Duration) {
        self.limit = if latency < self.target / 2 {
            self.limit.max(sample.in_flight) + 1.0
        } else {
            self.limit.max(self.limit_for_target(sample, latency) + 1.0)
        };
    }

    /// Lowers the limit, unless so few requests were in flight that they cannot have caused the latency.
    fn decrease(&mut self, sample: Sample, latency: Duration) {
        if sample.in_flight > MIN_LIMIT {
            self.limit = self.limit.min(self.limit_for_target(sample, latency));
        }
    }

    /// Returns the limit at which a saturated store would have met the target. For example, 40 requests in
    /// flight, a latency of 200 ms and a target of 100 ms give a limit of 20.
    fn limit_for_target(&self, sample: Sample, latency: Duration) -> f64 {
        sample.in_flight.min(sample.limit) * self.target.div_duration_f64(latency)
    }
}
