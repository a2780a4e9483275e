//! The tiers with real servers, by nextest. `.config/nextest.toml` has a profile for each.
//!
//! No list says which test needs which server. A test stops where it first asks for one that is missing, and names it. That is
//! then installed, and those tests run.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use super::Tier;
use super::report::{Report, filter_of};
use crate::features::UNIFY;
use crate::setup::Outcome;
use crate::{servers, step, tools};

/// The flags of nextest that take a filterset.
const FILTERSETS: [&str; 3] = ["-E", "--filterset", "--filter-expr"];

/// Returns whether nextest ran to its end. The tests are judged by its report.
pub(super) fn run(tier: Tier, selection: &[String], report: &mut Report) -> Result<bool> {
    let program = match tools::NEXTEST.ready()? {
        Outcome::Ready(program) => program,
        Outcome::Missing(why) => bail!("{why}. `cargo xtask test` runs the quick tests without it"),
    };
    // Before minutes of compiling.
    servers::hide_missing(&mut Command::new(&program))?;
    let has_packages = selection.iter().any(|word| word.starts_with("-p") || word.starts_with("--package"));
    let nextest = |verb| {
        let mut nextest = command(&program, verb, tier);
        nextest.arg(if has_packages { UNIFY } else { "--workspace" });
        nextest
    };
    report.timed("build", |_| step::run(nextest("run").arg("--no-run").args(selection)))?;
    let mut releases = Command::new(&program);
    if tier == Tier::Extended
        && (selection.is_empty()
            || selection.iter().any(|word| word.contains("fleet") || word.contains("release")))
    {
        report.timed("build of earlier releases", |_| crate::compat::provide_releases(&mut releases))?;
    }

    let (mut is_sound, mut arguments, mut tried) = (true, selection.to_vec(), BTreeSet::new());
    loop {
        let mut nextest = nextest("run");
        nextest.envs(releases.get_envs().filter_map(|(name, value)| Some((name, value?))));
        servers::hide_missing(&mut nextest)?;
        is_sound &= report.timed("tests", |report| run_once(nextest.args(&arguments), tier, report))?;
        let ready = report.timed("installation of servers", |report| install(report, &mut tried))?;
        if ready.is_empty() || !is_sound {
            break;
        }
        eprintln!("\n{} tests have waited for these servers.", ready.len());
        let filters = ready.iter().map(|test| format!("--filterset={}", filter_of(test)));
        arguments = filters.chain(without_filtersets(selection)).collect();
    }
    // `.ci/run` runs these again, as root.
    fs::write(junit(tier).with_file_name("needs-root"), report.filter_of_those_that_need_root())?;
    if tier == Tier::All && selection.is_empty() {
        name_extended_tests(&program, report)?;
    }
    Ok(is_sound)
}

fn profile(tier: Tier) -> &'static str {
    if tier == Tier::Extended { "extended" } else { "xtask" }
}

/// Where `.config/nextest.toml` has the report written.
fn junit(tier: Tier) -> PathBuf {
    crate::root().join("target/nextest").join(profile(tier)).join("junit.xml")
}

fn command(program: &Path, verb: &str, tier: Tier) -> Command {
    let mut nextest = step::as_cargo(program);
    nextest.args([
        "nextest",
        verb,
        "--locked",
        "--profile",
        profile(tier),
        "--run-ignored=all",
        "--color=never",
    ]);
    nextest
}

fn run_once(nextest: &mut Command, tier: Tier, report: &mut Report) -> Result<bool> {
    /// nextest's status when it has run the tests and some have failed.
    const TESTS_FAILED: i32 = 100;
    // That of an earlier run says nothing of this one.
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

/// Installs the servers that tests have asked for, each once. Takes the tests that can now run out of the report.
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

/// nextest runs the tests of any filterset, so one of the user's would select again what has run.
fn without_filtersets(selection: &[String]) -> Vec<String> {
    let (mut words, mut kept) = (selection.iter(), Vec::new());
    while let Some(word) = words.next() {
        if FILTERSETS.contains(&word.as_str()) {
            words.next();
        } else if !FILTERSETS.iter().any(|flag| word.starts_with(flag)) {
            kept.push(word.clone());
        }
    }
    kept
}

fn name_extended_tests(program: &Path, report: &mut Report) -> Result<()> {
    let mut list = command(program, "list", Tier::Extended);
    let listed =
        list.args(["--workspace", "--message-format=oneline"]).output().context("cannot start nextest")?;
    ensure!(
        listed.status.success(),
        "nextest cannot list the tests: {}",
        String::from_utf8_lossy(&listed.stderr)
    );
    report.leave_to_release(String::from_utf8(listed.stdout)?.lines());
    Ok(())
}

#[test]
fn a_later_run_keeps_the_packages_and_names_of_a_selection_and_drops_its_filtersets() {
    let selection = ["-p", "a", "-E", "all()", "-Enone()", "--filterset=all()", "name"].map(str::to_owned);
    assert_eq!(without_filtersets(&selection), ["-p", "a", "name"]);
}
