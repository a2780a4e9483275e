//! What a newcomer waits for: the program, built where nothing was built before.

use crate::table::{
    Figure::{Bytes, Time},
    Table,
};
use anyhow::{Context, bail};
use std::{
    ffi::OsString,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

pub(crate) fn run(table: &mut Table) -> anyhow::Result<()> {
    let program = Build::cold(&["--package", "leasehold-cli", "--release"])?;
    let size = std::fs::metadata(program.target.path().join("release/leasehold"))?.len() as f64;
    table.figure("processor time of `cargo install`", Time(program.took));
    table.figure("size of the program", Bytes(size));
    crate::crontab::run(table, &program.target.path().join("release/leasehold"))
}

struct Build {
    target: tempfile::TempDir,
    took: Duration,
}

impl Build {
    /// Crates are fetched before: how long that takes says something of the network only.
    fn cold(what: &[&str]) -> anyhow::Result<Self> {
        let target = tempfile::tempdir()?;
        cargo(&["fetch"], target.path())?;
        let before = children()?;
        cargo(&[&["build"], what].concat(), target.path())?;
        Ok(Self { took: Duration::from_secs_f64(children()? - before), target })
    }
}

/// Runs cargo on this workspace.
fn cargo(arguments: &[&str], target: &Path) -> anyhow::Result<()> {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo")));
    cargo.args(arguments).args(["--locked", "--color", "never"]).current_dir(env!("CARGO_MANIFEST_DIR"));
    let output = cargo.env("CARGO_TARGET_DIR", target).stdout(Stdio::null()).output()?;
    let told = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        bail!("cargo {} failed:\n{told}", arguments.join(" "));
    }
    Ok(())
}

/// Processor time of all children that have ended, and of theirs, in seconds.
fn children() -> anyhow::Result<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat").context("processor time is read from /proc")?;
    // After the name, which may hold anything, `cutime` and `cstime` are fields 13 and 14.
    let fields = stat.rsplit(") ").next().unwrap_or_default().split(' ');
    let ticks: f64 = fields.skip(13).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum();
    Ok(ticks / rustix::param::clock_ticks_per_second() as f64)
}
