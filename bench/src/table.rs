//! The rows, and the page they make.

use std::{
    fmt::{self, Write as _},
    time::Duration,
};

const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// What one cell shows. A higher rate is better; of all others, less is better.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Figure {
    /// Operations a second.
    Rate(f64),
    Time(Duration),
    Count(f64),
    Bytes(f64),
    Percent(f64),
}

impl Figure {
    /// How many times better this figure is than another of its kind.
    fn advantage_over(self, other: Self) -> Option<f64> {
        let ratio = match (self, other) {
            (Self::Rate(ours), Self::Rate(theirs)) => ours / theirs,
            (Self::Time(ours), Self::Time(theirs)) => theirs.div_duration_f64(ours),
            (Self::Count(ours), Self::Count(theirs))
            | (Self::Bytes(ours), Self::Bytes(theirs))
            | (Self::Percent(ours), Self::Percent(theirs)) => theirs / ours,
            _ => return None,
        };
        ratio.is_normal().then_some(ratio)
    }
}

impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Rate(rate) => write!(f, "{rate:.0}/s"),
            Self::Time(time) => match time.as_secs_f64() {
                seconds if seconds >= 1.0 => write!(f, "{seconds:.1} s"),
                seconds if seconds >= 1e-3 => write!(f, "{:.1} ms", seconds * 1e3),
                seconds if seconds >= 1e-6 => write!(f, "{:.1} µs", seconds * 1e6),
                _ => write!(f, "{} ns", time.as_nanos()),
            },
            Self::Count(count) if count >= 100.0 || count.fract() == 0.0 => write!(f, "{count:.0}"),
            Self::Count(count) => write!(f, "{count:.1}"),
            Self::Bytes(bytes) if bytes >= 1e6 => write!(f, "{:.1} MB", bytes / 1e6),
            Self::Bytes(bytes) => write!(f, "{:.1} KB", bytes / 1e3),
            Self::Percent(percent) => write!(f, "{percent:.1} %"),
        }
    }
}

/// The measurements of one run.
#[derive(Debug)]
pub(crate) struct Table {
    header: [&'static str; 5],
    rows: Vec<[String; 5]>,
}

impl Default for Table {
    fn default() -> Self {
        Self { header: ["what", "leasehold", "baseline", "its figure", "ratio"], rows: Vec::new() }
    }
}

impl Table {
    /// For a table whose rows are added by `push`.
    pub(crate) fn set_header(&mut self, header: [&'static str; 5]) {
        self.header = header;
    }

    /// Adds a figure that has no baseline.
    pub(crate) fn figure(&mut self, what: impl Into<String>, ours: Figure) {
        self.push([what.into(), ours.to_string(), String::new(), String::new(), String::new()]);
    }

    /// Adds a figure beside that of a baseline from the same run. The chart shows the rows whose `what` is `**bold**`.
    pub(crate) fn compare(&mut self, what: impl Into<String>, ours: Figure, baseline: &str, theirs: Figure) {
        let ratio = match ours.advantage_over(theirs) {
            Some(ratio) if ratio >= 10.0 => format!("{ratio:.0}×"),
            Some(ratio) => format!("{ratio:.2}×"),
            None => String::new(),
        };
        self.push([what.into(), ours.to_string(), baseline.to_owned(), theirs.to_string(), ratio]);
    }

    /// Also prints the row on stderr, since a run takes minutes.
    pub(crate) fn push(&mut self, row: [String; 5]) {
        eprintln!("{}", row.join("  ").trim_end());
        self.rows.push(row);
    }

    pub(crate) fn markdown(&self) -> String {
        let mut table = format!("| {} |\n|---|---|---|---|---|\n", self.header.join(" | "));
        for row in &self.rows {
            let _ = writeln!(table, "| {} |", row.join(" | "));
        }
        table
    }

    /// The page with this table in place of the one below the heading, and with its parts and release in the line before
    /// that. The prose stays.
    pub(crate) fn replace_in(&self, page: &str, heading: &str, parts: &[&str]) -> Option<String> {
        let section = page.find(&format!("\n## {heading}\n"))?;
        let start = section + page[section..].find("\n`--only ")? + 1;
        let table = start + page[start..].find("\n|")?;
        let rest = page[table..].find("\n\n").map_or("", |end| &page[table + end + 1..]);
        let (before, parts) = (&page[..start], parts.join(" "));
        Some(format!("{before}`--only {parts}`, {}:\n\n{}{rest}", origin(page, &machine()), self.markdown()))
    }
}

/// The release of a new table. Its machine is added, unless the page names it for the whole release.
fn origin(page: &str, machine: &str) -> String {
    if page.contains(&format!("\n- Release {RELEASE}: {machine}.\n")) {
        format!("release {RELEASE}")
    } else {
        format!("release {RELEASE}, on {machine}")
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
    let model = if model.is_empty() { "unknown processor" } else { model };
    format!("{model}, {cores} cores")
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

#[test]
fn a_table_names_its_machine_only_if_that_is_not_the_one_of_its_release() {
    let page = format!("\n- Release {RELEASE}: new, 2 cores.\n- Release 0.1.8: old, 2 cores.\n");
    assert_eq!(origin(&page, "new, 2 cores"), format!("release {RELEASE}"));
    assert_eq!(origin(&page, "old, 2 cores"), format!("release {RELEASE}, on old, 2 cores"));
}
