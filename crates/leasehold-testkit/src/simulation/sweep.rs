//! Runs the simulation for a range of seeds in parallel.

use super::{Failure, Mutant, run};
use crate::history::Traffic;
use leasehold_core::internal::sync::lock;
use std::{
    ops::Range,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    thread,
};

/// The summary of many seeds.
#[derive(Debug, Default)]
pub struct Sweep {
    /// How many seeds were run.
    pub seeds: u64,
    /// The event counts, summed over the seeds that passed.
    pub traffic: Traffic,
    /// The runs that violated an invariant, sorted by seed.
    pub failures: Vec<Failure>,
}

/// Runs every seed of a range, on all cores, and stops soon after the first failure. `mutant` plants a
/// deliberate bug in each run.
#[must_use]
pub fn sweep(seeds: Range<u64>, mutant: Option<Mutant>) -> Sweep {
    let next_seed = AtomicU64::new(seeds.start);
    let shared_summary = Mutex::new(Sweep::default());
    let workers = thread::available_parallelism().map_or(1, Into::into);
    thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                loop {
                    let seed = next_seed.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        break;
                    }
                    let outcome = run(seed, mutant).check();
                    let mut summary = lock(&shared_summary);
                    summary.seeds += 1;
                    match outcome {
                        Ok(traffic) => summary.traffic += traffic,
                        Err(failure) => {
                            summary.failures.push(failure);
                            // Skip the remaining seeds. The other threads finish their current ones.
                            next_seed.store(seeds.end, Ordering::Relaxed);
                        }
                    }
                }
            });
        }
    });
    let mut summary = shared_summary.into_inner().unwrap_or_else(PoisonError::into_inner);
    summary.failures.sort_by_key(|failure| failure.seed);
    summary
}
