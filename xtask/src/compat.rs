//! What the last release offered is still there, unless it may go. The release is taken from the git history.

mod api;
mod breaks;
mod release;
mod semver;
mod snapshots;

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};

pub(crate) use release::{LAST, Release};

const LAST_VARIABLE: &str = "LEASEHOLD_RELEASED";

/// The step `api` of `check`, once the documentation is built.
pub(crate) fn api() -> Result<()> {
    api::check()
}

/// The step `snapshots` of `check`.
pub(crate) fn snapshots() -> Result<&'static str> {
    with_history(snapshots::check)
}

/// The step `semver` of `release`.
pub(crate) fn semver() -> Result<&'static str> {
    with_history(semver::check)
}

/// Builds the programs of the last release for the tests of mixed fleets. Without them, those report an unmet
/// need.
pub(crate) fn provide_releases(tests: &mut Command) -> Result<()> {
    provide(tests, &LAST)
}

/// Builds today's benchmarks for a release with these arguments of cargo, and returns the folder of the
/// products.
pub(crate) fn released_benchmarks(release: &Release, build: &[&str]) -> Result<PathBuf> {
    ensure!(
        release.is_in_history(),
        "the git history is missing; use a full clone, or `git fetch --unshallow`"
    );
    let source = release.source_with_benchmarks()?;
    let products = source.join("target");
    // Both releases must have the same profile. The lock file is the release's, and gains what the benchmarks
    // need.
    let config = crate::root().join(".cargo/config.toml");
    let mut cargo = release::cargo(&source, &products);
    // The default feature has the parts that a release cannot compile.
    cargo.args(build).arg("--no-default-features").arg("--config").arg(config);
    crate::step::run(&mut cargo)?;
    Ok(products)
}

/// Like [`provide_releases`], but only `leasehold`.
pub(crate) fn provide_programs_for_chaos(tests: &mut Command) -> Result<()> {
    provide(tests, &LAST.only_leasehold())
}

fn provide(tests: &mut Command, release: &Release) -> Result<()> {
    if std::env::var_os(LAST_VARIABLE).is_none() && release.is_in_history() {
        tests.env(LAST_VARIABLE, release.program()?);
    }
    Ok(())
}

/// Runs a step that needs the last release, or says that it is skipped.
pub(crate) fn with_history(step: fn() -> Result<()>) -> Result<&'static str> {
    if !LAST.is_in_history() {
        return Ok("skipped: the git history is missing; use a full clone, or `git fetch --unshallow`");
    }
    step().map(|()| "ok")
}
