//! The parameters of one run of the simulation, and how they are drawn from a seed.

use super::{Mutant, rng::SplitMix64};
use leasehold_core::Timing;
use std::time::Duration;

const MS: Duration = Duration::from_millis(1);
/// The longest time for which a candidate backs off between attempts.
const MAX_CAMPAIGN_BACKOFF: Duration = Duration::from_secs(5);

// The ttls and clock drifts from which each run draws one.
const TTLS_MS: [u32; 3] = [500, 2000, 5000];
const DRIFTS_PPM: [u64; 3] = [0, 1_000, 20_000];

// The rates of network faults per thousand messages, by severity. A world first draws its maximum severity,
// and then each rate up to that.
const SEVERITIES: usize = 4;
const LOSS_RATES: [u64; SEVERITIES] = [0, 20, 80, 250];
const DUPLICATE_RATES: [u64; SEVERITIES] = [0, 20, 100, 200];
const STRAGGLE_RATES: [u64; SEVERITIES] = [0, 20, 100, 200];

/// The parameters of one simulated cluster, or *world*. They are drawn from its seed, so that a few thousand
/// seeds cover a wide range of cluster sizes and fault rates.
#[derive(Debug, Clone)]
pub struct Setup {
    /// The seed, which determines the whole run.
    pub seed: u64,
    /// How many replicas contend.
    pub nodes: usize,
    /// The durations of the lease.
    pub timing: Timing,
    /// The length of the first phase, in which faults are injected.
    pub chaos: Duration,
    /// The length of the second, fault-free phase, in which the world must settle.
    pub calm: Duration,
    /// The planted bug, if any.
    pub mutant: Option<Mutant>,
    pub(super) network: NetworkProfile,
    /// The largest difference in clock rate between a replica and the store, in millionths. The lease's
    /// margin covers it.
    pub(super) drift: u64,
    /// Whether claims end with their holder's process.
    pub(super) crash_witness: bool,
    /// The average time between two faults, such as pauses, crashes and partitions.
    pub(super) fault_every: Duration,
    /// The average time between two voluntary ends of a term.
    pub(super) step_down_every: Duration,
}

/// How the network loses, duplicates and delays messages. Chances are per thousand.
#[derive(Debug, Clone, Copy)]
pub(super) struct NetworkProfile {
    pub(super) loss: u64,
    pub(super) duplicate: u64,
    /// The chance that a message is a straggler, delayed by up to `longest` instead of `usual`.
    pub(super) straggle: u64,
    /// The maximum delay of an ordinary message.
    pub(super) usual: Duration,
    /// How late a straggler or a duplicate may be.
    pub(super) longest: Duration,
}

impl NetworkProfile {
    /// A network without faults.
    pub(super) const CALM: Self = Self {
        loss: 0,
        duplicate: 0,
        straggle: 0,
        usual: Duration::from_millis(10),
        longest: Duration::ZERO,
    };
}

impl Setup {
    /// Draws the parameters from `seed`.
    #[must_use]
    pub fn drawn(seed: u64, mutant: Option<Mutant>) -> Self {
        // The seed is inverted, so that these numbers differ from those that the world itself draws.
        let mut rng = SplitMix64::new(!seed);
        let ttl = rng.choose(&TTLS_MS) * MS;
        let timing = Timing::new(ttl).expect("a valid ttl");
        let max_severity = rng.below(SEVERITIES as u64) as usize;
        let network = NetworkProfile {
            loss: rng.choose(&LOSS_RATES[..=max_severity]),
            duplicate: rng.choose(&DUPLICATE_RATES[..=max_severity]),
            straggle: rng.choose(&STRAGGLE_RATES[..=max_severity]),
            usual: rng.between(MS, ttl / 20),
            longest: rng.between(ttl / 10, ttl * 2),
        };
        Self {
            seed,
            nodes: 2 + rng.below(4) as usize,
            timing,
            chaos: ttl * 14,
            calm: progress_bound(&timing) + ttl * 4,
            mutant,
            network,
            drift: rng.choose(&DRIFTS_PPM),
            crash_witness: rng.per_mille(300),
            fault_every: rng.between(ttl / 2, ttl * 3),
            step_down_every: rng.between(ttl, ttl * 6),
        }
    }

    /// Returns the longest time that a lease may stay vacant once all faults have ended.
    ///
    /// A candidate may consider the lease held for one more ttl, and may back off for up to 5 s. With a ttl
    /// of 2 s, the bound is therefore 7 s.
    #[must_use]
    pub fn bound(&self) -> Duration {
        progress_bound(&self.timing)
    }
}

fn progress_bound(timing: &Timing) -> Duration {
    timing.ttl() + MAX_CAMPAIGN_BACKOFF
}
