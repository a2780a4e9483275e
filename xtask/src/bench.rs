//! `cargo xtask bench`: what leasehold costs, measured beside its baselines in one run, and kept in the book.
//!
//! Only the scenarios in simulated time are part of a gate, because a busy machine is not a bug.

mod readme;
mod scenarios;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::compat::{self, Release};
use crate::gate::Verdict;
use crate::step;

/// The parts in real time that are compared, unless others are named.
const COMPARED_PARTS: [&str; 5] =
    ["entities-throughput", "messages-transfers", "messages-delivery", "snapshot", "services"];
/// The arguments of cargo that build the benchmarks.
const BUILD: [&str; 5] = ["build", "--profile", "measured", "-p", "leasehold-bench"];
/// The program that they build, below the folder of cargo's products.
const PROGRAM: &str = "measured/leasehold-bench";
/// The header of a table whose lines are [`Row`]s.
const USUAL_HEADER: &str = "| what | leasehold | baseline | its figure | ratio |";

/// A row that the benchmarks have printed.
#[derive(Debug, PartialEq)]
struct Row {
    what: String,
    baseline: String,
    /// The figure, and its ratio to the baseline if it has one.
    result: String,
}

/// Runs the benchmarks, prints their tables, and writes them to `docs/performance.md`. With `parts`, only the
/// tables that have them. The README's short table then gets the figures of that page.
///
/// # Errors
/// When the benchmarks do not build, or one of them cannot be carried out.
pub(crate) fn run(parts: &[String]) -> Result<bool> {
    crate::servers::ready()?;
    let program = build()?;
    let page = crate::root().join("docs/performance.md");
    let measured = step::run(step::at_root(program).arg("--keep").arg(page).args(parts));
    // A run that has failed may have rewritten some tables.
    let quoted = readme::rewrite();
    measured.and(quoted)?;
    Ok(true)
}

/// What `--compare` is asked for.
#[derive(Debug, Default)]
struct Comparison<'a> {
    releases: Vec<Release>,
    /// The parts that run in real time.
    timed_parts: Vec<&'a str>,
    scenario_patterns: Vec<&'a str>,
}

impl<'a> Comparison<'a> {
    fn parse(arguments: &'a [String]) -> Result<Self> {
        let mut comparison = Self::default();
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            if argument == "--with" {
                let version = arguments.next().context("--with needs a version, such as 0.1.8")?;
                comparison.releases.push(Release::of_version(version)?);
            } else if argument == "scenarios" {
                comparison.scenario_patterns.push("*");
            } else if let Some(pattern) = argument.strip_prefix("scenarios:") {
                comparison.scenario_patterns.push(pattern);
            } else {
                ensure!(!argument.starts_with('-'), "there is no option {argument}; see `cargo xtask help`");
                comparison.timed_parts.push(argument);
            }
        }
        if comparison.releases.is_empty() {
            comparison.releases.push(compat::LAST);
        }
        if comparison.timed_parts.is_empty() && comparison.scenario_patterns.is_empty() {
            comparison.timed_parts = COMPARED_PARTS.to_vec();
            comparison.scenario_patterns.push("*");
        }
        Ok(comparison)
    }
}

/// Runs each part with earlier releases and with this one, and prints their results side by side.
///
/// # Errors
/// As for [`run`], and when the git history lacks a release, the benchmarks use an item that it lacks, or a
/// scenario has become worse.
pub(crate) fn compare(arguments: &[String]) -> Result<bool> {
    let Comparison { releases, timed_parts, scenario_patterns } = Comparison::parse(arguments)?;
    if !timed_parts.is_empty() {
        for release in &releases {
            compare_timed_parts(release, &timed_parts)?;
        }
    }
    if !scenario_patterns.is_empty() {
        scenarios::compare(&releases, &scenario_patterns)?;
    }
    Ok(true)
}

/// The step `scenarios` of `release`.
pub(crate) fn check_scenarios() -> Result<Verdict> {
    compat::with_history(|| scenarios::compare(&[compat::LAST], &["*"]))
}

fn compare_timed_parts(release: &Release, parts: &[&str]) -> Result<()> {
    crate::servers::ready()?;
    let released = compat::released_benchmarks(release, &BUILD)?.join(PROGRAM);
    let current = build()?;
    for part in parts {
        let released_table = measure(&released, part)?;
        let current_table = measure(&current, part)?;
        println!("## {part}\n\n{}", report(&current_table, &released_table, release.commit));
    }
    Ok(())
}

fn build() -> Result<PathBuf> {
    step::run(step::cargo().args(BUILD).arg("--locked"))?;
    Ok(crate::target().join(PROGRAM))
}

/// Runs one part, and returns its table as Markdown.
fn measure(program: &Path, part: &str) -> Result<String> {
    let mut command = Command::new(program);
    command.args(["--only", part]).stderr(Stdio::inherit());
    let output = command.output().with_context(|| format!("cannot start {}", program.display()))?;
    ensure!(output.status.success(), "{} ended with {} in the part {part}", program.display(), output.status);
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Merges the two tables of a part. Those with columns of their own cannot be merged, and follow each other.
fn report(current: &str, released: &str, commit: &str) -> String {
    if !current.contains(USUAL_HEADER) {
        return format!("This release:\n\n{current}\n{commit:.8}:\n\n{released}");
    }
    let lines = side_by_side(rows(current), rows(released));
    format!("| what | baseline | this release | {commit:.8} |\n|---|---|---|---|\n{lines}")
}

fn rows(markdown: &str) -> Vec<Row> {
    let mut rows: Vec<Row> = Vec::new();
    // The first two lines are the header and its rule.
    for line in markdown.lines().filter(|line| line.starts_with('|')).skip(2) {
        let cells: Vec<&str> = line.split('|').map(|cell| cell.trim().trim_matches('*')).collect();
        let ["", what, figure, baseline, _, ratio, ""] = cells[..] else { continue };
        let result = if ratio.is_empty() { figure.to_owned() } else { format!("{figure}, {ratio}") };
        rows.push(Row { what: what.to_owned(), baseline: baseline.to_owned(), result });
    }
    rows
}

/// A row that the release lacks gets an empty cell. Rows with the same name are paired in their order.
fn side_by_side(current: Vec<Row>, mut released: Vec<Row>) -> String {
    let mut lines = Vec::new();
    for Row { what, baseline, result } in current {
        let position = released.iter().position(|row| row.what == what && row.baseline == baseline);
        let released_result = position.map(|position| released.remove(position).result).unwrap_or_default();
        lines.push(format!("| {what} | {baseline} | {result} | {released_result} |\n"));
    }
    lines.concat()
}

#[test]
fn a_comparison_takes_releases_parts_and_patterns() {
    let words = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    let arguments = words("--with 0.1.8 scenarios:deploy");
    let named = Comparison::parse(&arguments).unwrap();
    assert_eq!(named.releases[0].commit, "cdfd7985");
    assert_eq!(named.scenario_patterns, ["deploy"]);
    assert!(named.timed_parts.is_empty());

    let default = Comparison::parse(&[]).unwrap();
    assert_eq!(default.releases[0].commit, compat::LAST.commit);
    assert_eq!(default.scenario_patterns, ["*"]);
    assert_eq!(default.timed_parts, COMPARED_PARTS);

    for line in ["--with", "--with 0.1", "--width 0.1.8", concat!("--with ", env!("CARGO_PKG_VERSION"))] {
        assert!(Comparison::parse(&words(line)).is_err(), "{line}");
    }
}

#[test]
fn rows_are_paired_by_their_name_and_baseline() {
    let header = "| what | leasehold | baseline | its figure | ratio |\n|---|---|---|---|---|\n";
    let current = "| **calls** | 9/s | locks | 3/s | 3.00× |\n| calls | 9/s | SQL | 9/s | 1.00× |\n| time | 2 µs |  |  |  |\n";
    let released = "| reads | 1/s | SQL | 1/s | 1.00× |\n| **calls** | 6/s | locks | 3/s | 2.00× |\n| calls | 6/s | SQL | 8/s | 0.75× |\n";
    assert_eq!(
        side_by_side(rows(&format!("{header}{current}")), rows(&format!("{header}{released}"))),
        "| calls | locks | 9/s, 3.00× | 6/s, 2.00× |\n| calls | SQL | 9/s, 1.00× | 6/s, 0.75× |\n| time |  | 2 µs |  |\n"
    );
}

#[test]
fn a_table_with_columns_of_its_own_keeps_all_figures_of_both_releases() {
    let header = "| case | offered | leasehold | baseline | its figure |\n|---|---|---|---|---|\n";
    let current = format!("{header}| Redis | 20/s | 9/s | `SET NX` | 19/s |\n");
    let released = format!("{header}| Redis | 22/s | 0/s | `SET NX` | 21/s |\n");
    let text = report(&current, &released, "b1414364");
    assert!(text.contains(&current) && text.contains(&released), "{text}");
}
