//! `cargo xtask release`: what a release must pass beyond `check` and `test`.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::gate::{self, OK, Step, Verdict, cargo};
use crate::test::{self, Tier};
use crate::{compat, macos, package, servers, step};

const STEPS: [Step; 7] = [
    ("features", features),
    ("macos", macos::check),
    ("semver", compat::semver),
    ("package", package::run),
    ("extended", extended),
    ("postgres", postgres),
    ("faults", faults),
];

/// Runs the steps named, or all.
///
/// # Errors
/// When a name is no step.
pub(crate) fn run(named: &[String]) -> Result<bool> {
    gate::run(&STEPS, named)
}

/// ractor's features change its traits for everyone in the graph, so each combination that we pass on is compiled;
/// by clippy, which also holds the code behind the features to the lints. The program is compiled without its stores, too.
fn features() -> Result<Verdict> {
    cargo("clippy --locked --package leasehold --no-default-features --features async-trait -- -D warnings")?;
    cargo("clippy --locked --package leasehold --features cluster -- -D warnings")?;
    cargo("clippy --locked --package leasehold --features async-trait,cluster -- -D warnings")?;
    cargo("test --locked --package leasehold --features async-trait,cluster --test it descendants::")?;
    // Apart, or one would hide a feature that the other lacks.
    cargo("clippy --locked --package leasehold-service --no-default-features -- -D warnings")?;
    for features in ["", " --features sqlite", " --features postgres"] {
        cargo(&format!(
            "clippy --locked --package leasehold-entity --no-default-features{features} -- -D warnings"
        ))?;
    }
    cargo("clippy --locked --package leasehold-cli --no-default-features -- -D warnings")
}

/// The seeds of CI, of which only a third run on PostgreSQL there.
fn postgres() -> Result<Verdict> {
    servers::ready()?;
    let mut tests = workloads("postgres");
    for variable in ["LEASEHOLD_FIRST_SEED", "LEASEHOLD_FAULTS", "LEASEHOLD_SEED_FACTOR"] {
        tests.env_remove(variable);
    }
    // These have no entities.
    step::run(tests.args(["--skip", "elections::", "--skip", "rollouts::", "--skip", "shards::"]))?;
    Ok(OK)
}

/// On SQLite, where a seed of an optimised build is several times quicker.
fn faults() -> Result<Verdict> {
    let first_seed = match std::env::var("LEASEHOLD_FIRST_SEED") {
        Ok(chosen) if !chosen.trim().is_empty() => chosen,
        // Other seeds in each release. A failure names its own.
        _ => (std::time::UNIX_EPOCH.elapsed()?.as_secs() * 1000).to_string(),
    };
    let mut tests = workloads("sqlite");
    tests.env("LEASEHOLD_FIRST_SEED", first_seed).args(["--skip", "bugs::"]);
    step::run(tests.env("LEASEHOLD_FAULTS", "100000").env("LEASEHOLD_SEED_FACTOR", "25"))?;
    Ok(OK)
}

/// Runs the workloads of the test cluster in an optimised build.
fn workloads(database: &str) -> Command {
    let line = "test --locked --profile simulation --package leasehold-test-cluster --features _postgres --test it \
        -- --include-ignored --nocapture --test-threads 1";
    let mut tests = step::cargo();
    tests.args(gate::words(line)).env("LEASEHOLD_DATABASE", database).env_remove("LEASEHOLD_SEED");
    // All others are workloads, so a new one cannot be forgotten here.
    for part in ["_is_caught", "clocks::", "findings::", "hangs::", "replay::", "scripts::", "extended"] {
        tests.args(["--skip", part]);
    }
    tests
}

fn extended() -> Result<Verdict> {
    ensure!(test::run(Tier::Extended, &[])?, "tests have failed, or were skipped; their names are above");
    Ok(OK)
}
