//! The input and the outcome of a *trial*, which is one run of a test.

use crate::journal::{Journal, Line, Source};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    hash::{DefaultHasher, Hash, Hasher},
    str::FromStr,
    time::Duration,
};

/// The parameters that determine a run.
///
/// As text, a trial is the seed, or the seed, a colon and the numbers of the kept faults: `7`, `7:3,9`, or
/// `7:` without faults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trial {
    pub(crate) seed: u64,
    /// The numbers of the planned faults to inject, or `None` for all. A skipped fault still takes up its
    /// time in the plan, so that later faults do not move.
    pub(crate) kept: Option<BTreeSet<u32>>,
    /// The database, or `None` for SQLite. It follows from the seed, so the text leaves it out.
    pub(crate) postgres: Option<Template>,
}

/// A PostgreSQL template database. A run clones it and uses the clone instead of SQLite.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Template {
    /// A connection URL with superuser credentials. It must end in a database name, but any database will do.
    pub(crate) server: String,
    /// The name of the template database.
    pub(crate) name: String,
    /// Whether the template has a schema upgrade, which is applied in the middle of a run.
    pub(crate) has_upgrade: bool,
}

/// The result of one trial.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// How many planned faults have come due. After a hang or a crash, only the injected ones are known.
    pub(crate) faults: u64,
    /// The numbers of the planned faults that were injected.
    #[serde(rename = "struck")]
    pub(crate) injected: BTreeSet<u32>,
    /// Why the run has failed, or `None` if it has passed.
    pub(crate) failure: Option<String>,
    /// Whether the watchdog has ended the run.
    pub(crate) has_hung: bool,
    /// The log of the run. Empty unless the run has failed.
    pub(crate) lines: Vec<Line>,
    /// The simulated time of the last time slice that a process ran.
    pub(crate) ended_at: Duration,
    /// What the run has printed, if it had its own process.
    pub(crate) output: String,
    /// A hash of the run's events, which shows whether a second run was identical.
    pub(crate) digest: u64,
    /// How often each fault has begun and each rare state was reached, by name.
    pub(crate) reached: BTreeMap<String, u64>,
}

impl Outcome {
    /// Uses the journal to reconstruct the outcome of a run that has hung or crashed.
    pub(crate) fn from_journal(journal: &Journal, failure: String) -> Self {
        let lines = journal.lines();
        let fault_number = |line: &Line| if let Source::Fault(number) = line.source { number } else { None };
        let injected: BTreeSet<_> = lines.iter().filter_map(fault_number).collect();
        let last_line_at = lines.last().map(|line| line.at).unwrap_or_default();
        let mut hasher = DefaultHasher::new();
        lines.hash(&mut hasher);
        Self {
            faults: injected.len() as u64,
            injected,
            failure: Some(failure),
            lines,
            ended_at: journal.turn().map_or(last_line_at, |turn| turn.at),
            digest: hasher.finish(),
            ..Self::default()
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
        let Some((seed, numbers)) = text.split_once(':') else {
            return Ok(Self { seed: text.trim().parse()?, kept: None, postgres: None });
        };
        let seed = seed.trim().parse()?;
        let numbers = numbers.split(',').map(str::trim).filter(|number| !number.is_empty());
        let kept = numbers.map(str::parse).collect::<Result<_, _>>()?;
        Ok(Self { seed, kept: Some(kept), postgres: None })
    }
}

#[test]
fn parses_and_formats_trials() {
    for (input, formatted) in [("7", "7"), ("7:", "7:"), ("7:9,3", "7:3,9"), (" 7 : 3, 9\n", "7:3,9")] {
        assert_eq!(input.parse::<Trial>().unwrap().to_string(), formatted);
    }
    assert!(["", "x", "7:x", "-1"].iter().all(|text| text.parse::<Trial>().is_err()));
}
