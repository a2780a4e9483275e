//! The list of figures that may be worse than in a release, each with a limit and a reason.

use anyhow::{Context, Result, bail, ensure};

use crate::report::Row;
use crate::scenario::matches;

pub(crate) struct Accepted(Vec<Entry>);

struct Entry {
    /// An entry names its release, so that it excuses nothing beside a later one.
    release: String,
    scenarios: String,
    figure: String,
    highest_mean: f64,
    reason: String,
}

impl Accepted {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let lines = text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#'));
        let entries = lines.map(|line| Entry::parse(line).with_context(|| format!("in the line {line:?}")));
        Ok(Self(entries.collect::<Result<_>>()?))
    }

    /// Why this figure may be worse than in the release.
    pub(crate) fn reason(&self, row: &Row, release: &str) -> Option<&str> {
        let entry = self.0.iter().find(|entry| {
            entry.release == release
                && entry.figure == row.figure
                && matches(&entry.scenarios, &row.scenario)
                && row.mean() <= entry.highest_mean
        });
        entry.map(|entry| entry.reason.as_str())
    }
}

impl Entry {
    fn parse(line: &str) -> Result<Self> {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        let [release, scenarios, figure, highest_mean, reason] = cells[..] else {
            bail!("write `release | scenarios | figure | highest mean | reason`");
        };
        ensure!(!reason.is_empty(), "the reason is missing");
        Ok(Self {
            release: release.to_owned(),
            scenarios: scenarios.to_owned(),
            figure: figure.to_owned(),
            highest_mean: highest_mean.parse().context("the highest mean is no number")?,
            reason: reason.to_owned(),
        })
    }
}

#[test]
fn each_entry_has_a_limit_and_a_reason() {
    Accepted::parse(include_str!("../accepted.txt")).unwrap();
    for line in ["1 | * | moves | 9 |", "1 | * | moves | why", "1 | * | moves | many | why"] {
        assert!(Accepted::parse(line).is_err(), "{line}");
    }
}
