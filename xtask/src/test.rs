//! `cargo xtask test`: every test of the workspace, with the servers they need, and a closing line that sums them.

mod report;

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use crate::setup::Outcome;
use crate::step::{self, Stopwatch};
use crate::{servers, tools};
use report::Report;

/// Runs unit, integration and system tests, then the examples in the documentation; with `selection`, only what
/// nextest selects by these arguments. The last line printed is `N passed, N failed, N skipped`.
///
/// # Errors
/// When a runner does not say what it ran (it did not build, or was ended), when no test ran at all, and in CI when a
/// server is missing.
pub(crate) fn run(selection: &[String]) -> Result<bool> {
    let mut missing = servers::ready()?;
    ensure!(missing.is_empty() || !crate::is_ci(), "CI skips nothing:\n{}", missing.join("\n"));
    let (watch, mut report) = (Stopwatch::start(), Report::default());
    let mut is_sound = match tools::NEXTEST.ready()? {
        Outcome::Ready(program) => nextest(&program, selection, &mut report)?,
        Outcome::Missing(why) if crate::is_ci() || !selection.is_empty() => bail!(why),
        Outcome::Missing(why) => {
            missing.push(why);
            report.skip("nextest", "all but the tests of plain `cargo test`");
            libtest(step::cargo().args(["test", "--locked", "--no-fail-fast"]), &mut report)?
        }
    };
    if selection.is_empty() {
        // Only rustdoc knows these; nextest does not run them.
        let doctests = ["test", "--locked", "--workspace", "--doc", "--no-fail-fast"];
        is_sound &= libtest(step::cargo().args(doctests), &mut report).context("the doctests did not run")?;
    }
    // `.ci/run` repeats what follows this line.
    eprintln!("{}\n== tests built and ran in {}", report.outputs(), watch.elapsed());
    eprintln!("{}\n{}", report.details(), missing.join("\n"));
    println!("{report}");
    ensure!(report.has_run(), "no test ran, which is not a pass");
    Ok(is_sound && report.passes(crate::is_ci()))
}

/// Whether nextest ran to its end. The tests are judged by its report.
fn nextest(program: &Path, selection: &[String], report: &mut Report) -> Result<bool> {
    /// nextest's status when it has run the tests and some have failed.
    const TESTS_FAILED: i32 = 100;
    let mut nextest = step::as_cargo(program);
    nextest.args([
        "nextest",
        "run",
        "--locked",
        "--profile",
        "xtask",
        "--run-ignored",
        "all",
        "--color",
        "never",
    ]);
    if !selection.iter().any(|word| word.starts_with("-p") || word.starts_with("--package")) {
        nextest.arg("--workspace");
    }
    if selection.is_empty() || selection.iter().any(|word| word.contains("fleet")) {
        crate::compat::provide_release(&mut nextest)?;
    }
    // Where `.config/nextest.toml` has it written. That of an earlier run says nothing of this one.
    let junit = crate::root().join("target/nextest/xtask/junit.xml");
    std::fs::remove_file(&junit).ok();
    step::announce(nextest.args(selection));
    let mut child = nextest.stderr(Stdio::piped()).spawn().context("cannot start nextest")?;
    let mut is_cancelled = false;
    for line in BufReader::new(child.stderr.take().context("its output is not here")?).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned();
        let begins = |start: &str| line.trim_start().starts_with(start);
        is_cancelled |= begins("Cancelling");
        // To nextest, a skipped test has failed. The report tells the two apart.
        if crate::is_ci()
            || !(line.contains(" FAIL [") || begins("Summary [") || begins("error: test run failed"))
        {
            eprintln!("{line}");
        }
    }
    let status = child.wait()?;
    let junit = std::fs::read_to_string(junit).ok();
    report
        .add_junit(&junit.with_context(|| format!("the tests did not run: nextest ended with {status}"))?)?;
    Ok(status.success() || (status.code() == Some(TESTS_FAILED) && !is_cancelled && report.has_skips()))
}

/// Runs test programs with Rust's own runner, and passes on what they print.
fn libtest(command: &mut Command, report: &mut Report) -> Result<bool> {
    step::announce(command);
    let mut child = command.stdout(Stdio::piped()).spawn().context("cannot start cargo")?;
    for line in BufReader::new(child.stdout.take().context("its output is not here")?).split(b'\n') {
        // Bytes: what a test prints need not be UTF-8, and must not end the run.
        let line = line?;
        std::io::stdout().write_all(&[&line[..], b"\n"].concat())?;
        report.add_libtest(&String::from_utf8_lossy(&line));
    }
    Ok(child.wait()?.success())
}
