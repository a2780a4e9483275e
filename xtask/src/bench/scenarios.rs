//! The part `scenarios` of `bench --compare`, and the step of `release`: `bench/scenarios`, run with several
//! releases.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::compat::{self, Release};
use crate::{cache, step};

/// No figure depends on the speed of the code, so the build is not optimised.
const BUILD: [&str; 3] = ["build", "-p", "leasehold-scenarios"];
const PROGRAM: &str = "debug/leasehold-scenarios";
/// The file of an entry in the cache.
const REPORT: &str = "figures.tsv";

/// Prints the figures of the scenarios with one of the patterns in their names, beside those of the releases.
///
/// # Errors
/// When a figure is clearly worse than in one of the releases, and is not listed with its reason.
pub(super) fn compare(releases: &[Release], patterns: &[&str]) -> Result<()> {
    step::run(step::cargo().args(BUILD).arg("--locked"))?;
    let current = crate::target().join(PROGRAM);
    let folder = crate::target().join("scenarios");
    fs::create_dir_all(&folder)?;
    let current_report = folder.join("current.tsv");
    measure(&current, patterns, &current_report)?;
    let mut reports = vec![current_report];
    for release in releases {
        let report = folder.join(format!("{:.7}.tsv", release.commit));
        fs::copy(released_report(release, patterns)?, &report)?;
        reports.push(report);
    }
    step::run(step::at_root(current).args(["compare", "bench/scenarios/accepted.txt"]).args(reports))
}

/// Returns the file with the figures of a release. Time is simulated, so they depend only on the code, and
/// the cache keeps them.
fn released_report(release: &Release, patterns: &[&str]) -> Result<PathBuf> {
    // The list of accepted losses is no input, because only the comparison reads it.
    let package = crate::root().join("bench/scenarios");
    let sources = (fs::read(package.join("Cargo.toml"))?, cache::read_tree(&package.join("src"))?);
    let name = format!("scenarios-{:.7}", release.commit);
    let entry = cache::entry(&name, (sources, BUILD, patterns), |entry| {
        let program = compat::released_benchmarks(release, &BUILD)?.join(PROGRAM);
        measure(&program, patterns, &entry.join(REPORT))
    })?;
    Ok(entry.join(REPORT))
}

/// Runs the scenarios, and writes their figures to `report`.
fn measure(program: &Path, patterns: &[&str], report: &Path) -> Result<()> {
    step::run(step::at_root(program).arg("run").args(patterns).stdout(File::create(report)?))
}
