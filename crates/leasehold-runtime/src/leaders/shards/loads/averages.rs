//! Turns the samples of this replica's shards into loads that seldom change, because each change may move
//! shards.
//!
//! A member is *quiet* while its workers report far less than their published loads. While the whole group is
//! quiet, samples are set aside and the published loads stay, because balancing compares loads, and the
//! ratios of loads near zero are noise. If the low traffic lasts, all members *reset* together: they replace
//! their loads by the means of the samples that were set aside.

use super::published::{PublishedLoads, ShardKey, Traffic};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// The length of a round of sampling. The counts below are in rounds.
pub(super) const SAMPLE_EVERY: Duration = Duration::from_secs(5);
/// The rounds that are ignored at the start of a term. A new worker catches up, so its first reports are too
/// high.
const STARTUP_ROUNDS: usize = 6;
/// The number of samples that are needed before a load is published.
const MIN_SAMPLES: usize = 6;
/// The number of samples in the moving average. If a new worker reports no load, the load inherited from the
/// previous holder is dropped after this many rounds.
const WINDOW: usize = 60;
/// How long the load of a shard that has left stays published, so that its next holder finds it.
const ROUNDS_KEPT_AFTER_TERM: usize = 6;
/// A published load is replaced when the average differs from it by more than `TOLERANCE * max(published
/// load, mean load of the group)`. For example, with a mean of 5, a load of 10 stays published while the
/// average is between 8 and 12.
const TOLERANCE: f64 = 0.2;
/// A member is quiet while its reports add up to at most this fraction of its published loads.
const MAX_QUIET_FRACTION: f64 = 0.25;
/// A quiet member asks for a reset once a shard has reported more than zero in this many rounds.
const SAMPLES_BEFORE_RESET: u32 = 180;
/// A burst of at most this many rounds does not restart the count towards [`SAMPLES_BEFORE_RESET`]. Otherwise
/// regular bursts would keep old loads for hours.
const MAX_BURST_ROUNDS: u32 = 12;
/// An idle shard counts as this fraction of the mean load, as it does when shards are assigned.
const IDLE_FRACTION: f64 = 1.0 / 8.0;

/// The moving averages of the shards that this replica leads, or has just led.
#[derive(Default)]
pub(super) struct Averages {
    shards: BTreeMap<ShardKey, Average>,
    /// Whether the store announced a reset in the previous round. It does so for several rounds, and only the
    /// first must take effect.
    was_resetting: bool,
    /// The rounds since this member was last quiet; zero while it is.
    rounds_since_quiet: u32,
}

/// The moving average of one shard.
#[derive(Default)]
struct Average {
    /// The rounds since the term began, without those whose samples were set aside.
    rounds: usize,
    rounds_since_end: usize,
    /// The latest [`WINDOW`] samples. A window is used because an outlier would distort an exponential
    /// average for hours.
    samples: VecDeque<f32>,
    /// The load to publish; `None` until one is inherited or enough samples are taken.
    published: Option<f64>,
    quiet: QuietSamples,
}

/// The samples since this member became quiet.
#[derive(Default)]
struct QuietSamples {
    sum: f64,
    count: u32,
    above_zero: u32,
}

impl QuietSamples {
    fn add(&mut self, sample: f64) {
        self.sum += sample;
        self.count = self.count.saturating_add(1);
        self.above_zero += u32::from(sample > 0.0);
    }
}

impl Averages {
    /// Starts a fresh average for `shard`, discarding that of an earlier term.
    pub(super) fn begin_term(&mut self, shard: ShardKey) {
        self.shards.insert(shard, Average::default());
    }

    /// Adds one round of samples, and returns the traffic state that this member should announce.
    ///
    /// `samples` has an entry for each running term. The value is `None` if the worker has reported no load.
    pub(super) fn add(
        &mut self,
        samples: &BTreeMap<ShardKey, Option<f64>>,
        published: &PublishedLoads,
    ) -> Traffic {
        let mean = published.mean();
        let is_quiet = self.is_quiet(samples, mean);
        self.rounds_since_quiet = if is_quiet { 0 } else { self.rounds_since_quiet.saturating_add(1) };
        let must_reset = published.is_resetting && !self.was_resetting;
        self.was_resetting = published.is_resetting;

        for (shard, average) in &mut self.shards {
            let Some(&sample) = samples.get(shard) else {
                average.rounds_since_end += 1;
                continue;
            };
            if self.rounds_since_quiet > MAX_BURST_ROUNDS {
                average.quiet = QuietSamples::default();
            }
            match sample {
                Some(sample) if is_quiet && must_reset => average.reset(sample),
                Some(sample) if is_quiet && published.is_quiet() && average.is_established() => {
                    // The whole group is quiet, so set the sample aside.
                    average.quiet.add(sample);
                }
                _ => average.add(sample, published.loads.get(shard).copied(), mean),
            }
        }
        self.shards.retain(|_, average| average.rounds_since_end <= ROUNDS_KEPT_AFTER_TERM);

        if !is_quiet {
            Traffic::Usual
        } else if self.shards.values().any(|average| average.quiet.above_zero >= SAMPLES_BEFORE_RESET) {
            Traffic::Reset
        } else {
            let running_with_load = self.loads().filter(|(shard, _)| samples.contains_key(shard)).count();
            Traffic::Quiet(running_with_load as u16)
        }
    }

    /// Returns whether this member's reports are far below its published loads. A member whose workers have
    /// all just started counts as quiet, so that a deploy does not end a quiet time.
    fn is_quiet(&self, samples: &BTreeMap<ShardKey, Option<f64>>, mean: f64) -> bool {
        let mut reported_load = 0.0;
        let mut usual_load = 0.0;
        for (shard, average) in self.shards.iter().filter(|(_, average)| average.is_established()) {
            if let Some(Some(sample)) = samples.get(shard) {
                reported_load += sample;
                usual_load += average.published.unwrap_or(0.0).max(mean * IDLE_FRACTION);
            }
        }
        reported_load <= usual_load * MAX_QUIET_FRACTION
    }

    /// Returns the loads to publish, including those of shards whose terms have just ended.
    pub(super) fn loads(&self) -> impl Iterator<Item = (ShardKey, f64)> {
        self.shards.iter().filter_map(|(shard, average)| Some((*shard, average.published?)))
    }
}

impl Average {
    /// Returns whether the worker is past its start, and has a load to compare its reports with.
    const fn is_established(&self) -> bool {
        self.rounds >= STARTUP_ROUNDS && self.published.is_some()
    }

    /// Replaces the load by the mean of the quiet time.
    fn reset(&mut self, sample: f64) {
        let mut quiet = std::mem::take(&mut self.quiet);
        quiet.add(sample);
        let load = quiet.sum / f64::from(quiet.count);
        self.rounds = self.rounds.max(STARTUP_ROUNDS);
        self.samples = vec![load as f32; WINDOW].into();
        self.published = Some(load);
    }

    /// Adds one round. `inherited` is the shard's load in the store, and `mean` is the mean load of the
    /// group.
    fn add(&mut self, sample: Option<f64>, inherited: Option<f32>, mean: f64) {
        self.rounds = self.rounds.saturating_add(1);
        if self.rounds <= STARTUP_ROUNDS {
            if let Some(inherited) = inherited {
                self.samples = vec![inherited; WINDOW].into();
                self.published = Some(inherited.into());
            }
            return;
        }

        let Some(sample) = sample else {
            if self.rounds > WINDOW {
                // The worker reports no load, so stop publishing the old one.
                *self = Self { rounds: self.rounds, ..Self::default() };
            }
            return;
        };

        if self.samples.len() == WINDOW {
            self.samples.pop_front();
        }
        self.samples.push_back(sample as f32);
        let value = self.samples.iter().copied().map(f64::from).sum::<f64>() / self.samples.len() as f64;
        let has_drifted = |published: f64| (value - published).abs() > TOLERANCE * published.max(mean);
        if self.samples.len() >= MIN_SAMPLES && self.published.is_none_or(has_drifted) {
            self.published = Some(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn feed(
        average: &mut Average,
        rounds: usize,
        sample: Option<f64>,
        inherited: Option<f32>,
    ) -> Option<f64> {
        (0..rounds).for_each(|_| average.add(sample, inherited, 1.0));
        average.published
    }

    #[test]
    fn ignores_startup_samples_and_small_changes() {
        let average = &mut Average::default();
        assert_eq!(feed(average, 6, Some(1_000.0), None), None);
        assert_eq!(feed(average, 5, Some(10.0), None), None);
        assert_eq!(feed(average, 1, Some(10.0), None), Some(10.0));
        assert_eq!(feed(average, 600, Some(11.9), None), Some(10.0));
        assert!(feed(average, 120, Some(50.0), None) > Some(35.0));
    }

    #[test]
    fn outliers_leave_the_average_after_one_window() {
        let average = &mut Average::default();
        feed(average, 12, Some(1e19), None);
        assert_eq!(feed(average, 60, Some(9.0), None), Some(9.0));
    }

    #[test]
    fn an_inherited_load_outweighs_a_burst_and_ends_if_nothing_is_reported() {
        assert_eq!(feed(&mut Average::default(), 12, Some(20.0), Some(10.0)), Some(10.0));
        let silent = &mut Average::default();
        assert_eq!(feed(silent, 60, None, Some(10.0)), Some(10.0));
        assert_eq!(feed(silent, 1, None, Some(10.0)), None);
    }
}
