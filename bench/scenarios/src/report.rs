//! The figures of one release, and their file: a line with the version, and then one for each figure.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

/// What one run has measured. Less is better, so count the failures, and not the successes.
pub(crate) struct Figure {
    name: &'static str,
    value: f64,
    /// A difference up to this size does not count.
    tolerance: f64,
}

impl Figure {
    pub(crate) fn time(name: &'static str, time: Duration) -> Self {
        Self::total_time(name, time, 1)
    }

    /// A sum of `parts` times, each of which has the tolerance of a time.
    pub(crate) fn total_time(name: &'static str, time: Duration, parts: u32) -> Self {
        Self { name, value: time.as_secs_f64(), tolerance: 0.5 * f64::from(parts) }
    }

    pub(crate) fn count(name: &'static str, count: u32, tolerance: u32) -> Self {
        Self { name, value: count.into(), tolerance: tolerance.into() }
    }
}

/// One figure of one scenario, with its value in each run.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) scenario: String,
    pub(crate) figure: String,
    pub(crate) tolerance: f64,
    pub(crate) values: Vec<f64>,
}

impl Row {
    pub(crate) fn from_runs(scenario: &str, runs: &[Vec<Figure>]) -> Vec<Self> {
        let row = |(index, figure): (usize, &Figure)| Self {
            scenario: scenario.to_owned(),
            figure: figure.name.to_owned(),
            tolerance: figure.tolerance,
            values: runs.iter().map(|run| run[index].value).collect(),
        };
        runs[0].iter().enumerate().map(row).collect()
    }

    pub(crate) fn mean(&self) -> f64 {
        self.values.iter().sum::<f64>() / self.values.len() as f64
    }

    fn parse(line: &str) -> Result<Self> {
        let cells: Vec<_> = line.split('\t').collect();
        let [scenario, figure, tolerance, values] = cells[..] else { bail!("it needs four cells") };
        Ok(Self {
            scenario: scenario.to_owned(),
            figure: figure.to_owned(),
            tolerance: tolerance.parse()?,
            values: values.split(' ').map(str::parse).collect::<Result<_, _>>()?,
        })
    }
}

#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) version: String,
    pub(crate) rows: Vec<Row>,
}

impl Report {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let mut lines = text.lines();
        let version = lines.next().unwrap_or_default().to_owned();
        let rows = lines.map(|line| Row::parse(line).with_context(|| format!("in the line {line:?}")));
        let rows = rows.collect::<Result<Vec<_>>>()?;
        ensure!(!rows.is_empty(), "it has no figures");
        Ok(Self { version, rows })
    }

    /// The same figure of the same scenario in this report.
    pub(crate) fn counterpart(&self, Row { scenario, figure, .. }: &Row) -> Result<&Row> {
        let found = self.rows.iter().find(|row| row.scenario == *scenario && row.figure == *figure);
        found.with_context(|| format!("the report of {} lacks `{figure}` of {scenario}", self.version))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.version)?;
        for Row { scenario, figure, tolerance, values } in &self.rows {
            let values: Vec<_> = values.iter().map(|value| format!("{value:.2}")).collect();
            writeln!(f, "{scenario}\t{figure}\t{tolerance}\t{}", values.join(" "))?;
        }
        Ok(())
    }
}
