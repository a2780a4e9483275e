//! The combined result of running a test with many seeds.

use crate::trial::{Outcome, Trial};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The results of all seeds up to and including the first that failed.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub struct Findings {
    /// The total number of faults injected.
    pub faults: u64,
    /// The report of the first failure, or `None` if every seed passed.
    pub failure: Option<String>,
    /// For each seed, a hash of all its log messages, requests to the database and bytes on the links, with
    /// their times.
    pub digests: BTreeMap<u64, u64>,
    /// How often each fault has begun and each rare state was reached, by name.
    pub reached: BTreeMap<String, u64>,
}

impl Findings {
    /// Adds the counters and the digest of one run. The caller sets `failure`.
    pub(crate) fn add(&mut self, trial: &Trial, outcome: &Outcome) {
        self.faults += outcome.faults;
        self.digests.insert(trial.seed, outcome.digest);
        for (counter, count) in &outcome.reached {
            *self.reached.entry(counter.clone()).or_default() += count;
        }
    }
}
