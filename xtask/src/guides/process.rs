//! A running program of a guide, in an empty folder of its own.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use tempfile::TempDir;

use crate::step::{self, Stopwatch};

/// The checks of CI run with the lowest priority, beside the tests.
const PATIENCE: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const OUTPUT: &str = "output.txt";

/// Dropping it kills the program.
pub(super) struct Process {
    child: Child,
    folder: TempDir,
}

impl Process {
    pub(super) fn start(program: &Path) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let output = File::create(folder.path().join(OUTPUT))?;
        let mut command = Command::new(program);
        // Only the servers read the argument.
        command.arg("127.0.0.1:0").current_dir(&folder).stdin(Stdio::null());
        // No setting of the developer may lead a program to a real store or collector.
        command.env_clear().envs([
            ("LEASEHOLD_STORE", "sqlite:leases.db"),
            ("LEASEHOLD_DATABASE", "sqlite:entities.db"),
            ("OTEL_METRICS_EXPORTER", "none"),
            ("OTEL_TRACES_EXPORTER", "none"),
        ]);
        step::announce(&command);
        let child = command.stdout(output.try_clone()?).stderr(output).spawn()?;
        Ok(Self { child, folder })
    }

    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Waits until the program has ended with the status 0.
    pub(super) fn exits(&mut self) -> Result<()> {
        self.until("end well", |process| Ok(process.child.try_wait()?.is_some_and(|status| status.success())))
    }

    /// Waits for a line that begins with `words`.
    pub(super) fn prints(&mut self, words: &str) -> Result<()> {
        self.until(&format!("print {words:?}"), |process| {
            Ok(process.output()?.lines().any(|line| line.starts_with(words)))
        })
    }

    /// Waits until the program `query` prints `wanted` for this SQLite file and statement.
    pub(super) fn stores(&mut self, query: &Path, file: &str, sql: &str, wanted: &str) -> Result<()> {
        self.until(&format!("store {wanted:?}"), |process| {
            // A reader could make the program's change of the journal mode fail.
            if !process.folder().join(format!("{file}-wal")).exists() {
                return Ok(false);
            }
            let answer = Command::new(query).args([file, sql]).current_dir(process.folder()).output()?;
            Ok(answer.stdout == wanted.as_bytes())
        })
    }

    fn until(&mut self, goal: &str, is_reached: impl Fn(&mut Self) -> Result<bool>) -> Result<()> {
        let watch = Stopwatch::start();
        loop {
            let end = self.child.try_wait()?;
            if is_reached(self)? {
                return Ok(());
            }
            if let Some(status) = end {
                bail!("it did not {goal}, and ended with {status}:\n{}", self.output()?);
            }
            ensure!(watch.elapsed().0 < PATIENCE, "it did not {goal} in {PATIENCE:?}:\n{}", self.output()?);
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn output(&self) -> Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(self.folder().join(OUTPUT))?).into_owned())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
