//! The short table of figures in the README, which quotes the tables of `docs/performance.md`.

use std::fs;

use anyhow::{Context, Result};

const HEADER: &str = "| what | leasehold | for comparison |\n|---|---|---|\n";

/// The rows that have a baseline: what the README calls each, what the page calls it, and the baseline.
const COMPARED: [(&str, &str, &str); 4] = [
    ("locks for one caller, with Redis 1 ms away", "Redis 1 ms away: one caller, one name", "rslock"),
    (
        "locks for 50 callers, with Redis on the same host",
        "Redis on loopback: 50 callers of 50 names",
        "rslock",
    ),
    (
        "durable calls to entities in PostgreSQL, 64 callers",
        "durable calls, 64 callers on 10,000 keys",
        "row locks",
    ),
    ("the same with one caller", "durable calls, 1 caller", "row locks"),
];

/// Copies the figures of the page to the README.
///
/// # Errors
/// When the page lacks a row that the README quotes, or the README its table.
pub(super) fn rewrite() -> Result<()> {
    let path = crate::root().join("README.md");
    let page = fs::read_to_string(crate::root().join("docs/performance.md"))?;
    let readme = with_figures(&fs::read_to_string(&path)?, &page)?;
    Ok(fs::write(path, readme)?)
}

fn with_figures(readme: &str, page: &str) -> Result<String> {
    let (before, rest) =
        readme.split_once(HEADER).with_context(|| format!("README.md has no table that begins\n{HEADER}"))?;
    let after: String = rest.split_inclusive('\n').skip_while(|line| line.starts_with('|')).collect();
    Ok(format!("{before}{HEADER}{}{after}", table(page)?))
}

fn table(page: &str) -> Result<String> {
    let on_two_stores = |column: &str| -> Result<String> {
        let redis = cell(page, &["Redis"], column)?;
        let postgres = cell(page, &["PostgreSQL"], column)?;
        Ok(format!("{redis} on Redis, {postgres} on PostgreSQL"))
    };
    let handoff = on_two_stores("after a handoff")?;
    let crash = on_two_stores("after SIGKILL")?;
    let mut lines = vec![
        format!("| time without a leader in a planned handoff | {handoff} | |\n"),
        format!(
            "| the same after `kill -9`, with `crash_witness` | {crash} | up to 10 s without that setting |\n"
        ),
    ];
    for (label, what, baseline) in COMPARED {
        let ours = cell(page, &[what, baseline], "leasehold")?;
        let theirs = cell(page, &[what, baseline], "its figure")?;
        lines.push(format!("| {label} | {ours} | {baseline}: {theirs} |\n"));
    }
    let memory = cell(page, &["memory of each"], "leasehold")?;
    lines.push(format!("| memory for each of 100,000 held locks | {memory} | |\n"));
    Ok(lines.concat())
}

/// The cell in `column` of the first row that has a cell for each of `names`.
fn cell<'a>(page: &'a str, names: &[&str], column: &str) -> Result<&'a str> {
    let in_table = |table: &'a str| {
        let mut rows = table.lines().filter(|line| line.starts_with('|')).map(cells);
        let position = rows.next()?.iter().position(|title| *title == column)?;
        let row = rows.find(|row| names.iter().all(|name| row.contains(name)))?;
        row.get(position).copied()
    };
    page.split("\n\n").find_map(in_table).with_context(|| {
        format!("docs/performance.md has no row {names:?} with a column `{column}`, which the README quotes")
    })
}

fn cells(line: &str) -> Vec<&str> {
    line.split('|').map(|cell| cell.trim().trim_matches('*')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const README: &str = include_str!("../../../README.md");
    const PAGE: &str = include_str!("../../../docs/performance.md");

    #[test]
    fn the_readme_has_the_figures_of_the_page() {
        let rewritten = with_figures(README, PAGE).unwrap();
        assert!(rewritten == README, "the rows of the README's table must be:\n{}", table(PAGE).unwrap());
    }

    #[test]
    fn old_figures_are_replaced_and_the_rest_is_kept() {
        let readme = |rows: &str| format!("Before.\n\n{HEADER}{rows}\nAfter.\n\n| another | table |\n");
        let rewritten = with_figures(&readme("| old | 1/s | |\n| older | 2/s | |\n"), PAGE).unwrap();
        assert_eq!(rewritten, readme(&table(PAGE).unwrap()));
        assert!(with_figures("No table.", PAGE).is_err());
    }

    #[test]
    fn a_figure_is_found_by_its_row_its_baseline_and_its_column() {
        let page = "| store | time |\n|---|---|\n| calls | 1 ms |\n\n| what | baseline | rate |\n|---|---|---|\n\
                    | calls | SQL | 9/s |\n| **calls** | locks | 3/s |\n";
        assert_eq!(cell(page, &["calls", "locks"], "rate").unwrap(), "3/s");
        assert_eq!(cell(page, &["calls"], "time").unwrap(), "1 ms");
        assert!(cell(page, &["reads"], "rate").unwrap_err().to_string().contains("reads"));
    }
}
