//! Puts the figures of releases side by side, and finds those that have become worse.

use std::fmt::{self, Write};

use anyhow::Result;

use crate::accepted::Accepted;
use crate::report::{Report, Row};

/// A figure may grow by this factor, and then by its tolerance.
const MARGIN: f64 = 1.15;

/// A figure that is clearly worse than in a release.
pub(crate) struct Regression<'a> {
    current: &'a Row,
    released: &'a Row,
    version: &'a str,
    pub(crate) reason: Option<&'a str>,
}

impl fmt::Display for Regression<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Row { scenario, figure, .. } = self.current;
        let current = rounded_mean(self.current);
        let released = rounded_mean(self.released);
        let change = format!("than {}: {scenario}: {figure}: {current}, was {released}", self.version);
        match self.reason {
            Some(reason) => write!(f, "accepted as worse {change}. {reason}"),
            None => write!(f, "WORSE {change}"),
        }
    }
}

/// Jitter and races differ between runs. So the mean must be worse beyond the margin, and each run must be worse
/// than that of the release with the same phase.
fn is_clearly_worse(current: &Row, released: &Row) -> bool {
    current.mean() > released.mean() * MARGIN + current.tolerance
        && current.values.iter().zip(&released.values).all(|(current, released)| current > released)
}

pub(crate) fn find_regressions<'a>(
    current: &'a Report,
    releases: &'a [Report],
    accepted: &'a Accepted,
) -> Result<Vec<Regression<'a>>> {
    let mut regressions = Vec::new();
    for current in &current.rows {
        for release in releases {
            let released = release.counterpart(current)?;
            if is_clearly_worse(current, released) {
                let version = &release.version;
                regressions.push(Regression {
                    current,
                    released,
                    version,
                    reason: accepted.reason(current, version),
                });
            }
        }
    }
    Ok(regressions)
}

/// Tables in Markdown with a line for each scenario. A new table begins where the scenarios have other figures.
pub(crate) fn tables(current: &Report, releases: &[Report]) -> Result<String> {
    let versions: Vec<_> = releases.iter().map(|release| release.version.as_str()).collect();
    let mut text = format!(
        "The means of {}, and in brackets those of {} where they differ. Times are in seconds.\n",
        current.version,
        versions.join(", ")
    );
    let mut header = Vec::new();
    for rows in current.rows.chunk_by(|a, b| a.scenario == b.scenario) {
        let figures: Vec<_> = rows.iter().map(|row| row.figure.as_str()).collect();
        if figures != header {
            writeln!(
                text,
                "\n| scenario | {} |\n|---|{}",
                figures.join(" | "),
                "---|".repeat(figures.len())
            )?;
            header = figures;
        }
        let cells = rows.iter().map(|row| cell(row, releases)).collect::<Result<Vec<_>>>()?;
        writeln!(text, "| {} | {} |", rows[0].scenario, cells.join(" | "))?;
    }
    Ok(text)
}

fn cell(row: &Row, releases: &[Report]) -> Result<String> {
    let current = rounded_mean(row);
    let released = releases.iter().map(|release| release.counterpart(row).map(rounded_mean));
    let released = released.collect::<Result<Vec<_>>>()?;
    if released.iter().all(|released| *released == current) {
        return Ok(current);
    }
    Ok(format!("{current} ({})", released.join(", ")))
}

fn rounded_mean(row: &Row) -> String {
    ((row.mean() * 10.0).round() / 10.0).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(version: &str, values: &str) -> Report {
        let report = Report::parse(&format!("{version}\nshards/deploy\tmoves\t1\t{values}\n")).unwrap();
        Report::parse(&report.to_string()).unwrap()
    }

    fn verdicts(values: &str, accepted: &str) -> Vec<String> {
        let current = report("3", values);
        let releases = [report("1", "10 10 10"), report("2", "30 30 30")];
        let accepted = Accepted::parse(accepted).unwrap();
        find_regressions(&current, &releases, &accepted).unwrap().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_figure_is_judged_beside_each_release() {
        assert_eq!(verdicts("20 20 20", ""), ["WORSE than 1: shards/deploy: moves: 20, was 10"]);
        assert_eq!(verdicts("40 40 40", "").len(), 2);
    }

    #[test]
    fn a_gain_a_small_loss_and_one_unlucky_run_pass() {
        for values in ["1 1 1", "12 12 12", "10 25 10"] {
            assert!(verdicts(values, "").is_empty(), "{values}");
        }
    }

    #[test]
    fn an_entry_accepts_only_its_release_scenarios_and_figure_up_to_its_limit() {
        assert!(verdicts("20 20 20", "1 | shards/* | moves | 20 | Why.")[0].ends_with("was 10. Why."));
        for entry in ["2|*|moves|20|Why.", "1|locks/*|moves|20|Why.", "1|*|idle|20|Why.", "1|*|moves|19|Why."]
        {
            assert!(verdicts("20 20 20", entry)[0].starts_with("WORSE"), "{entry}");
        }
    }

    #[test]
    fn a_figure_that_a_release_lacks_is_an_error() {
        let releases = [Report::parse("1\nlocks\tmoves\t0\t1").unwrap()];
        assert!(find_regressions(&report("2", "1"), &releases, &Accepted::parse("").unwrap()).is_err());
    }
}
