//! The tiers with real servers, by nextest. `.config/nextest.toml` has a profile for each.
//!
//! No list says which test needs which server. A test stops where it first asks for one that is missing, and
//! names it. That is then installed, and those tests run. A run of all tests needs nearly all servers, and
//! installs them while it compiles.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;

use anyhow::{Context, Result, bail, ensure};

use super::phase::Phase;
use super::report::{Report, filter_of};
use super::selection::Selection;
use super::{Tier, doctests};
use crate::features::UNIFY;
use crate::results::PASSED;
use crate::setup::Outcome;
use crate::{servers, step, tools};

struct Nextest<'a> {
    program: PathBuf,
    tier: Tier,
    selection: &'a Selection,
    /// Its variables name the programs of earlier releases.
    releases: Command,
    /// The servers whose installation was tried.
    tried: BTreeSet<&'static str>,
}

/// Returns whether every phase ran to its end. The tests are judged by the report.
pub(super) fn run(tier: Tier, selection: &Selection, report: &mut Report) -> Result<bool> {
    let program = match tools::NEXTEST.ready()? {
        Outcome::Ready(program) => program,
        Outcome::Missing(why) => bail!("{why}. `cargo xtask test` runs the quick tests without it"),
    };
    // This check comes first, because compiling takes minutes.
    servers::hide_missing(&mut Command::new(&program))?;
    let mut nextest =
        Nextest { releases: Command::new(&program), program, tier, selection, tried: BTreeSet::new() };
    let has_most_tests = selection.is_whole() && selection.has(Phase::Main);
    report.timed("build", |_| {
        thread::scope(|scope| {
            if has_most_tests {
                // A server that cannot be had is reported when a test asks for it.
                scope.spawn(|| servers::ready().is_ok());
            }
            step::run(nextest.command("run", tier).arg("--no-run").args(&selection.others))
        })
    })?;
    if tier == Tier::Extended
        && (selection.is_whole() || selection.mentions("fleet") || selection.mentions("release"))
    {
        report
            .timed("build of the last release", |_| crate::compat::provide_releases(&mut nextest.releases))?;
    }

    let mut is_sound = true;
    for phase in Phase::ALL.into_iter().filter(|phase| selection.has(*phase)) {
        if let Some(filter) = phase.filter() {
            is_sound &= nextest.run_phase(phase, &selection.within(&filter), report)?;
        } else if tier == Tier::All && selection.is_whole() {
            is_sound &= report.timed(phase.name(), doctests::run).context("the doctests did not run")?;
        }
    }
    if tier == Tier::All && has_most_tests {
        report.leave_to_release(nextest.list(Tier::Extended, "all()")?.lines());
    }
    Ok(is_sound)
}

impl Nextest<'_> {
    fn command(&self, verb: &str, tier: Tier) -> Command {
        let mut nextest = step::as_cargo(&self.program);
        nextest.args(["nextest", verb, "--profile", profile(tier)]);
        nextest.args(["--locked", "--run-ignored=all", "--color=never"]);
        nextest.arg(if self.selection.has_packages() { UNIFY } else { "--workspace" });
        nextest
    }

    /// A line for each test, with its name as the report has it.
    fn list(&self, tier: Tier, filter: &str) -> Result<String> {
        let mut list = self.command("list", tier);
        list.args(["--message-format=oneline", "--filterset", filter]).args(&self.selection.others);
        let listed = list.output().context("cannot start nextest")?;
        ensure!(
            listed.status.success(),
            "nextest cannot list the tests: {}",
            String::from_utf8_lossy(&listed.stderr)
        );
        Ok(String::from_utf8(listed.stdout)?)
    }

    fn run_phase(&mut self, phase: Phase, filter: &str, report: &mut Report) -> Result<bool> {
        let mut filters = vec![filter.to_owned()];
        if report.results.with(PASSED).next().is_some() {
            let tests = self.list(self.tier, filter)?;
            filters = tests.lines().filter(|test| !report.leaves_out(test)).map(filter_of).collect();
        }
        while !filters.is_empty() {
            let mut nextest = self.command("run", self.tier);
            nextest.envs(self.releases.get_envs().filter_map(|(name, value)| Some((name, value?))));
            servers::hide_missing(&mut nextest)?;
            nextest.args(filters.iter().map(|filter| format!("--filterset={filter}")));
            nextest.args(&self.selection.others);
            // A selection may have no test in one of the phases.
            nextest.env("NEXTEST_NO_TESTS", "pass");
            eprintln!("\nThe phase `{}`:", phase.name());
            if !report.timed(phase.name(), |report| run_once(&mut nextest, self.tier, report))? {
                return Ok(false);
            }
            let ready = report.timed("installation of servers", |report| install(report, &mut self.tried))?;
            if !ready.is_empty() {
                eprintln!("\n{} tests have waited for these servers.", ready.len());
            }
            filters = ready.iter().map(|test| filter_of(test)).collect();
        }
        Ok(true)
    }
}

fn profile(tier: Tier) -> &'static str {
    if tier == Tier::Extended { "extended" } else { "xtask" }
}

/// Where `.config/nextest.toml` has the report written.
fn junit(tier: Tier) -> PathBuf {
    crate::root().join("target/nextest").join(profile(tier)).join("junit.xml")
}

fn run_once(nextest: &mut Command, tier: Tier, report: &mut Report) -> Result<bool> {
    /// nextest's status when it has run the tests and some have failed.
    const TESTS_FAILED: i32 = 100;
    // The report of an earlier run says nothing of this one.
    fs::remove_file(junit(tier)).ok();
    let mut child = nextest.stderr(Stdio::piped()).spawn().context("cannot start nextest")?;
    let mut is_cancelled = false;
    for line in BufReader::new(child.stderr.take().context("its output is not here")?).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned();
        let begins = |start: &str| line.trim_start().starts_with(start);
        is_cancelled |= begins("Cancelling");
        // To nextest, a skipped test has failed. The report tells the two apart.
        if !(line.contains(" FAIL [") || begins("Summary [") || begins("error: test run failed")) {
            eprintln!("{line}");
        }
    }
    let status = child.wait()?;
    let text = fs::read_to_string(junit(tier)).ok();
    report
        .add_junit(&text.with_context(|| format!("the tests did not run: nextest ended with {status}"))?)?;
    let is_explained = report.lacks_a_program() || report.lacks_a_right() || report.has_failed();
    Ok(status.success() || (status.code() == Some(TESTS_FAILED) && !is_cancelled && is_explained))
}

/// Installs the servers that tests have asked for, each once. Takes the tests that can now run out of the
/// report.
fn install(report: &mut Report, tried: &mut BTreeSet<&'static str>) -> Result<Vec<String>> {
    let mut ready = Vec::new();
    for server in report.lacking_programs().iter().filter_map(|name| servers::named(name)) {
        if tried.insert(server.name) {
            match server.ready()? {
                Outcome::Ready(_) => ready.extend(report.take_those_without(server.name)),
                Outcome::Missing(why) => report.add_remark(why),
            }
        }
    }
    Ok(ready)
}
