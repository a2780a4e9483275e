//! `cargo xtask test`: the tiers of tests, the time of each phase, and a closing line that sums them.

mod doctests;
mod nextest;
mod phase;
mod quick;
mod report;
mod selection;

use std::fs;
use std::io::Write;
use std::os::unix::fs::MetadataExt;

use anyhow::{Result, ensure};

use crate::results::Results;
use crate::step::Stopwatch;
use report::Report;
use selection::Selection;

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

/// Runs the tests of a tier, or a selection of them. The last line printed is
/// `N passed, N failed, N skipped`.
///
/// # Errors
/// When a runner does not say what it ran (it did not build, or was ended), and when no test ran at all.
pub(crate) fn run(tier: Tier, selection: &[String]) -> Result<bool> {
    let (watch, mut report) = (Stopwatch::start(), Report::new(Results::from_env()?));
    let is_sound = match tier {
        Tier::Quick => quick::run(selection, &mut report).map(|()| true)?,
        Tier::All | Tier::Extended => nextest::run(tier, &Selection::parse(selection)?, &mut report)?,
    };
    if report.has_failed()
        && let Err(error) = keep(&report.outputs())
    {
        eprintln!("cannot keep the output of the failed tests: {error}");
    }
    // `.ci/run` repeats what follows this line.
    eprintln!("{}\n== tests built and ran in {}", report.outputs(), watch.elapsed());
    eprintln!("{}{}", report.times(), report.details());
    println!("{report}");
    ensure!(report.has_run(), "no test ran, which is not a pass");
    // A release, like CI, is not judged on a part of its tests. An ordinary user cannot help lacking root's
    // rights.
    let is_root = fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0);
    Ok(is_sound && report.passes(crate::is_ci() || tier == Tier::Extended, is_root))
}

/// Appends to a file that no run overwrites, because a rare failure may not come again.
fn keep(outputs: &str) -> std::io::Result<()> {
    let path = crate::target().join("failed-tests.log");
    fs::File::options().create(true).append(true).open(path)?.write_all(outputs.as_bytes())
}
