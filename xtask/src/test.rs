//! `cargo xtask test`: the tiers of tests, the time of each phase, and a closing line that sums them.

mod nextest;
mod quick;
mod report;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::MetadataExt;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};

use crate::gate::words;
use crate::step::{self, Stopwatch};
use report::Report;

/// Which tests run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tier {
    /// Those of the main libraries that need no server.
    Quick,
    /// What every change must pass.
    All,
    /// What only a release needs: the tests with `extended` in their path.
    Extended,
}

/// Runs the tests of a tier, or a selection of them. The last line printed is `N passed, N failed, N skipped`.
///
/// # Errors
/// When a runner does not say what it ran (it did not build, or was ended), and when no test ran at all.
pub(crate) fn run(tier: Tier, selection: &[String]) -> Result<bool> {
    let (watch, mut report) = (Stopwatch::start(), Report::default());
    let mut is_sound = match tier {
        Tier::Quick => quick::run(selection, &mut report).map(|()| true)?,
        Tier::All | Tier::Extended => nextest::run(tier, selection, &mut report)?,
    };
    if tier == Tier::All && selection.is_empty() {
        is_sound &= report.timed("doctests", doctests).context("the doctests did not run")?;
    }
    // `.ci/run` repeats what follows this line.
    eprintln!("{}\n== tests built and ran in {}", report.outputs(), watch.elapsed());
    eprintln!("{}{}", report.times(), report.details());
    println!("{report}");
    ensure!(report.has_run(), "no test ran, which is not a pass");
    // A release, like CI, is not judged on a part of its tests. An ordinary user cannot help lacking root's rights.
    let is_root = fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0);
    Ok(is_sound && report.passes(crate::is_ci() || tier == Tier::Extended, is_root))
}

/// Only rustdoc knows these.
fn doctests(report: &mut Report) -> Result<bool> {
    let mut cargo = step::cargo();
    step::announce(cargo.args(words("test --locked --workspace --doc --no-fail-fast")));
    let mut child = cargo.stdout(Stdio::piped()).spawn().context("cannot start cargo")?;
    for line in BufReader::new(child.stdout.take().context("its output is not here")?).split(b'\n') {
        // Bytes: what a test prints need not be UTF-8, and must not end the run.
        let line = line?;
        std::io::stdout().write_all(&[&line[..], b"\n"].concat())?;
        report.add_libtest(&String::from_utf8_lossy(&line));
    }
    Ok(child.wait()?.success())
}
