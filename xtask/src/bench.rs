//! `cargo xtask bench`: what leasehold costs, measured beside its baselines in one run, and kept in the book.
//!
//! The benchmarks are never part of a check, because a busy machine is not a bug.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::step;

/// The parts that are compared with the last release, unless others are named.
const COMPARED_PARTS: [&str; 5] =
    ["entities-throughput", "messages-transfers", "messages-delivery", "snapshot", "services"];
/// The arguments of cargo that build the benchmarks.
const BUILD: [&str; 5] = ["build", "--profile", "measured", "-p", "leasehold-bench"];
/// The program that they build, below the folder of cargo's products.
const PROGRAM: &str = "measured/leasehold-bench";

/// A row that the benchmarks have printed.
#[derive(Debug, PartialEq)]
struct Row {
    what: String,
    baseline: String,
    /// The figure, and its ratio to the baseline if it has one.
    result: String,
}

/// Runs the benchmarks, prints their tables, and writes them to `docs/performance.md`. With `parts`, only the tables that have them.
///
/// # Errors
/// When the benchmarks do not build, or one of them cannot be carried out.
pub(crate) fn run(parts: &[String]) -> Result<bool> {
    crate::servers::ready()?;
    let program = build()?;
    let page = crate::root().join("docs/performance.md");
    step::run(step::at_root(program).arg("--keep").arg(page).args(parts))?;
    Ok(true)
}

/// Runs each part with the last release and then with this one, and prints their results side by side.
///
/// # Errors
/// As for [`run`], and when the git history lacks the release, or the benchmarks use an item that it lacks.
pub(crate) fn compare(parts: &[String]) -> Result<bool> {
    crate::servers::ready()?;
    let released = crate::compat::released_benchmarks(&BUILD)?.join(PROGRAM);
    let current = build()?;
    let mut parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    if parts.is_empty() {
        parts = COMPARED_PARTS.to_vec();
    }
    let mut table = "| what | baseline | this release | the last release |\n|---|---|---|---|\n".to_owned();
    for part in parts {
        let released_rows = measure(&released, part)?;
        let current_rows = measure(&current, part)?;
        table += &side_by_side(current_rows, released_rows);
    }
    print!("{table}");
    Ok(true)
}

fn build() -> Result<PathBuf> {
    step::run(step::cargo().args(BUILD).arg("--locked"))?;
    Ok(crate::target().join(PROGRAM))
}

fn measure(program: &Path, part: &str) -> Result<Vec<Row>> {
    let mut command = Command::new(program);
    command.args(["--only", part]).stderr(Stdio::inherit());
    let output = command.output().with_context(|| format!("cannot start {}", program.display()))?;
    ensure!(output.status.success(), "{} ended with {} in the part {part}", program.display(), output.status);
    Ok(rows(&String::from_utf8_lossy(&output.stdout)))
}

fn rows(markdown: &str) -> Vec<Row> {
    let mut rows: Vec<Row> = Vec::new();
    // The first two lines are the header and its rule.
    for line in markdown.lines().filter(|line| line.starts_with('|')).skip(2) {
        let cells: Vec<&str> = line.split('|').map(|cell| cell.trim().trim_matches('*')).collect();
        let ["", what, figure, baseline, _, ratio, ""] = cells[..] else { continue };
        let what = match rows.last() {
            Some(previous) if what == "the same" => previous.what.clone(),
            _ => what.to_owned(),
        };
        let result = if ratio.is_empty() { figure.to_owned() } else { format!("{figure}, {ratio}") };
        rows.push(Row { what, baseline: baseline.to_owned(), result });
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
fn rows_are_paired_by_their_name_and_baseline() {
    let header = "| what | leasehold | baseline | its figure | ratio |\n|---|---|---|---|---|\n";
    let current = "| **calls** | 9/s | locks | 3/s | 3.00× |\n| the same | 9/s | SQL | 9/s | 1.00× |\n| time | 2 µs |  |  |  |\n";
    let released = "| reads | 1/s | SQL | 1/s | 1.00× |\n| **calls** | 6/s | locks | 3/s | 2.00× |\n| the same | 6/s | SQL | 8/s | 0.75× |\n";
    assert_eq!(
        side_by_side(rows(&format!("{header}{current}")), rows(&format!("{header}{released}"))),
        "| calls | locks | 9/s, 3.00× | 6/s, 2.00× |\n| calls | SQL | 9/s, 1.00× | 6/s, 0.75× |\n| time |  | 2 µs |  |\n"
    );
}
