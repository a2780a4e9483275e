//! The rows, and the page they make.

use std::{fmt::Write as _, time::Duration};

/// The measurements of one run.
#[derive(Debug, Default)]
pub(crate) struct Table {
    rows: Vec<Row>,
}

#[derive(Debug)]
struct Row {
    what: String,
    ours: String,
    beside: String,
    /// Our speed over that of the other.
    ratio: Option<f64>,
    samples: usize,
}

impl Table {
    /// Adds a row, and says on stderr that it is done: a run takes a few minutes.
    pub(crate) fn row(
        &mut self,
        what: impl Into<String>,
        ours: impl Into<String>,
        beside: impl Into<String>,
        samples: usize,
    ) {
        let row = Row { what: what.into(), ours: ours.into(), beside: beside.into(), ratio: None, samples };
        eprintln!("{}: {} ({})", row.what, row.ours, row.beside);
        self.rows.push(row);
    }

    /// Adds a row of two rates, each in operations a second, and their ratio.
    pub(crate) fn ratio(&mut self, what: String, ours: f64, other: f64, samples: usize) {
        let (ratio, ours, beside) = (ours / other, format!("{ours:.0}"), format!("{other:.0}"));
        eprintln!("{what}: {ours} beside {beside} ({ratio:.2}×)");
        self.rows.push(Row { what, ours, beside, ratio: Some(ratio), samples });
    }

    pub(crate) fn markdown(&self) -> String {
        let has_ratios = self.rows.iter().any(|row| row.ratio.is_some());
        let mut table = String::from(match has_ratios {
            true => {
                "| what | leasehold | beside it, in the same run | ratio | samples |\n|---|---|---|---|---|\n"
            }
            false => "| what | leasehold | beside it, in the same run | samples |\n|---|---|---|---|\n",
        });
        for Row { what, ours, beside, ratio, samples } in &self.rows {
            let ratio =
                ratio.map_or_else(|| " |".repeat(has_ratios.into()), |ratio| format!(" {ratio:.2} |"));
            let _ = writeln!(table, "| {what} | {ours} | {beside} |{ratio} {samples} |");
        }
        table
    }

    /// The page with this table in place of the one below the heading, and with this machine. Its prose stays.
    pub(crate) fn replace_in(&self, page: &str, heading: &str) -> Option<String> {
        let section = page.find(&format!("\n## {heading}\n"))?;
        let start = section + page[section..].find("\n|")? + 1;
        let rest = page[start..].find("\n\n").map_or("", |end| &page[start + end + 1..]);
        let old_machine = page.lines().find(|line| line.starts_with("Machine: "))?;
        Some(format!("{}{}{rest}", page[..start].replace(old_machine, &machine()), self.markdown()))
    }
}

fn machine() -> String {
    let cpuinfo = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpuinfo
        .lines()
        .find_map(|line| line.strip_prefix("model name"))
        .unwrap_or("")
        .trim_matches([':', ' ', '\t']);
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let model = if model.is_empty() { "unknown processor" } else { model };
    format!(
        "Machine: {model}, {cores} cores, Linux {}; release build; SQLite in a temporary directory on its disk, Redis and PostgreSQL on loopback.",
        kernel.trim()
    )
}

/// The median of samples that it sorts.
pub(crate) fn median(samples: &mut [Duration]) -> Duration {
    samples.sort_unstable();
    samples.get(samples.len() / 2).copied().unwrap_or_default()
}

/// The value below which 99 of 100 samples lie; of sorted samples.
pub(crate) fn p99(sorted: &[Duration]) -> Duration {
    sorted.get((sorted.len() * 99 / 100).min(sorted.len().saturating_sub(1))).copied().unwrap_or_default()
}

/// Milliseconds with one decimal.
pub(crate) fn ms(d: Duration) -> String {
    format!("{:.1} ms", d.as_secs_f64() * 1e3)
}
