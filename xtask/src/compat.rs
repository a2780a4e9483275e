//! What a release offered is still there. The release is taken from the git history.

mod release;
mod semver;
mod snapshots;

use std::process::Command;

use anyhow::Result;

/// The step `snapshots` of `check`.
pub(crate) fn snapshots() -> Result<&'static str> {
    with_history(snapshots::have_only_grown)
}

/// The step `semver` of `check`.
pub(crate) fn semver() -> Result<&'static str> {
    with_history(semver::check)
}

/// Builds the program of the last release for the tests of a mixed fleet. Without it, they report an unmet need.
pub(crate) fn provide_release(tests: &mut Command) -> Result<()> {
    const VARIABLE: &str = "LEASEHOLD_RELEASED";
    if std::env::var_os(VARIABLE).is_none() && release::is_in_history() {
        tests.env(VARIABLE, release::program()?);
    }
    Ok(())
}

fn with_history(step: fn() -> Result<()>) -> Result<&'static str> {
    if !release::is_in_history() {
        return Ok("skipped: the git history is missing; use a full clone, or `git fetch --unshallow`");
    }
    step().map(|()| "ok")
}
