//! One run of a test: what decides it, and what comes of it.

use crate::{
    Cluster,
    log::{self, LOG, Recorder},
    world::World,
};
use leasehold::{BoxError, extension::panic_text};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    str::FromStr,
};
use tracing::subscriber::NoSubscriber;

/// As text, it is the seed, or the seed, a colon and the numbers of the kept faults: `7`, `7:3,9`, or `7:` without faults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trial {
    pub(crate) seed: u64,
    /// The planned faults that strike; `None` for all. The others only take their time.
    pub(crate) kept: Option<BTreeSet<u32>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) faults: u64,
    /// The numbers of the planned faults that have struck.
    pub(crate) struck: BTreeSet<u32>,
    pub(crate) failure: Option<String>,
    /// Only after a failure.
    pub(crate) log: String,
    /// What its process has printed, if it had its own.
    pub(crate) output: String,
    pub(crate) digest: u64,
    pub(crate) reached: BTreeMap<String, u64>,
}

impl Trial {
    /// Runs it on this thread.
    pub(crate) fn run(
        &self,
        shows_all: bool,
        test: impl AsyncFn(&Cluster) -> Result<(), BoxError>,
    ) -> Outcome {
        log::record_panics();
        let has_subscriber = tracing::dispatcher::get_default(|current| !current.is::<NoSubscriber>());
        let _recording = (!has_subscriber).then(|| tracing::subscriber::set_default(Recorder));
        let world = World::new(self.clone());
        let result = catch_unwind(AssertUnwindSafe(|| world.run(test)));
        let log = LOG.take();
        let failure = match result {
            Ok(result) => result.err().map(|error| error.to_string()),
            Err(panic) => Some(panic_text("the test", &*panic).to_string()),
        };
        let shown = failure
            .as_ref()
            .map(|why| format!("{}{:8.2} s  {why}\n", log.show(shows_all), log.now.as_secs_f64()));
        Outcome {
            faults: world.faults.get(),
            struck: world.struck.take(),
            failure,
            log: shown.unwrap_or_default(),
            output: String::new(),
            digest: log.digest(),
            reached: log.reached,
        }
    }
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(kept) = &self.kept else { return write!(f, "{}", self.seed) };
        write!(f, "{}:{}", self.seed, kept.iter().map(u32::to_string).collect::<Vec<_>>().join(","))
    }
}

impl FromStr for Trial {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (seed, kept) = text.split_once(':').map_or((text, None), |(seed, kept)| (seed, Some(kept)));
        let numbers =
            |kept: &str| kept.split(',').map(str::trim).filter(|it| !it.is_empty()).map(str::parse).collect();
        Ok(Self { seed: seed.trim().parse()?, kept: kept.map(numbers).transpose()? })
    }
}

#[test]
fn a_trial_is_read_as_it_is_printed_or_typed() {
    for (typed, printed) in [("7", "7"), ("7:", "7:"), ("7:9,3", "7:3,9"), (" 7 : 3, 9\n", "7:3,9")] {
        assert_eq!(typed.parse::<Trial>().unwrap().to_string(), printed);
    }
    assert!(["", "x", "7:x", "-1"].iter().all(|text| text.parse::<Trial>().is_err()));
}
