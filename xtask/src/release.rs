//! `cargo xtask release`: what a release must pass beyond `check` and `test`.

use std::process::{Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};

use crate::gate::{self, OK, Step, Verdict, cargo};
use crate::results::{self, Results};
use crate::step::{self, Stopwatch};
use crate::test::{self, Tier};
use crate::{bench, compat, cross, package, servers, windows};

/// The line of the results with this name has the seed in place of a verdict.
const FIRST_SEED: &str = "first seed of faults";

const STEPS: [Step; 11] = [
    ("quick", quick),
    ("features", features),
    ("macos", cross::macos),
    ("msvc", cross::msvc),
    ("windows", windows::check),
    ("semver", compat::semver),
    ("package", package::run),
    ("scenarios", bench::check_scenarios),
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

/// CI runs these tests too, but in the build with every feature.
fn quick() -> Result<Verdict> {
    ensure!(test::run(Tier::Quick, &[])?, "tests have failed; their names are above");
    Ok(OK)
}

/// ractor's features change its traits for everyone in the graph, so each combination that we pass on is
/// compiled; by clippy, which also holds the code behind the features to the lints. The program is compiled
/// without its stores, too.
fn features() -> Result<Verdict> {
    cargo(
        "clippy --locked --package leasehold-runtime --no-default-features --features async-trait -- -D warnings",
    )?;
    cargo("clippy --locked --package leasehold-runtime --features cluster -- -D warnings")?;
    cargo("clippy --locked --package leasehold-runtime --features async-trait,cluster -- -D warnings")?;
    cargo("test --locked --package leasehold --features async-trait,cluster --test it descendants::")?;
    // The crates are checked apart, or one would hide a feature that the other lacks.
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
    // The skipped workloads have no entities.
    step::run(tests.args(["--skip", "elections::", "--skip", "rollouts::", "--skip", "shards::"]))?;
    Ok(OK)
}

/// Runs the seeded faults on SQLite, where a seed of an optimised build is several times quicker.
fn faults() -> Result<Verdict> {
    let results = Results::from_env()?;
    let first_seed = choose_first_seed(&results, std::env::var("LEASEHOLD_FIRST_SEED").ok().as_deref())?;
    let names = list_tests(workloads("sqlite").args(["--skip", "bugs::"]))?;
    // Each workload has a process of its own, so that one which ends its process hides no other.
    run_remaining(&results, first_seed, &names, |name| {
        let mut test = workloads("sqlite");
        test.env("LEASEHOLD_FIRST_SEED", first_seed.to_string()).args(["--exact", name]);
        step::run(test.env("LEASEHOLD_FAULTS", "100000").env("LEASEHOLD_SEED_FACTOR", "25"))
    })?;
    Ok(OK)
}

/// Takes the seed that is given, or else that of the last run, and records it for the next run.
fn choose_first_seed(results: &Results, given: Option<&str>) -> Result<u64> {
    let given = given.map(str::trim).filter(|text| !text.is_empty());
    let seed: u64 = match given.or_else(|| results.verdict_of(FIRST_SEED)) {
        Some(text) => text.parse().with_context(|| format!("the first seed {text:?} is no whole number"))?,
        // Each release uses other seeds. A failure names its seed.
        None => UNIX_EPOCH.elapsed()?.as_secs() * 1000,
    };
    results.add(&seed.to_string(), Duration::ZERO, None, FIRST_SEED)?;
    Ok(seed)
}

/// Builds the tests that a command would run, and returns their names.
fn list_tests(tests: &mut Command) -> Result<Vec<String>> {
    step::announce(tests.arg("--list"));
    let output = tests.stderr(Stdio::inherit()).output().context("cannot start cargo")?;
    ensure!(output.status.success(), "the listing of the tests ended with {}", output.status);
    let text = String::from_utf8(output.stdout)?;
    let names: Vec<_> =
        text.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect();
    ensure!(!names.is_empty(), "no test is selected");
    Ok(names)
}

/// Runs each workload that has not passed with this first seed. The error names all that have failed.
fn run_remaining(
    results: &Results,
    first_seed: u64,
    names: &[String],
    mut run: impl FnMut(&str) -> Result<()>,
) -> Result<()> {
    let mut failures = String::new();
    for name in names {
        let entry = format!("faults {name} from seed {first_seed}");
        if results.has_passed(&entry) {
            eprintln!("{entry}: passed earlier, and NOT RUN AGAIN");
            continue;
        }
        let watch = Stopwatch::start();
        let outcome = run(name);
        results.add(results::verdict(outcome.is_ok()), watch.elapsed().0, None, &entry)?;
        if let Err(error) = outcome {
            eprintln!("{entry}: {error:#}");
            failures.extend(["\n  ", name]);
        }
    }
    ensure!(
        failures.is_empty(),
        "these workloads have failed with LEASEHOLD_FIRST_SEED={first_seed}:{failures}"
    );
    Ok(())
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

#[test]
fn faults_continue_with_their_first_seed_and_name_all_failures() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let names = ["bad_1", "good_1", "bad_2", "good_2"].map(str::to_owned);
    let run = |given: Option<&str>, names: &[String]| {
        let results = Results::open(file.path()).unwrap();
        let first_seed = choose_first_seed(&results, given).unwrap();
        let mut started = Vec::new();
        let outcome = run_remaining(&results, first_seed, names, |name| {
            started.push(name.to_owned());
            ensure!(name.starts_with("good"));
            Ok(())
        });
        (started, outcome.unwrap_err().to_string())
    };
    // The first run is interrupted after two workloads.
    run(Some("70"), &names[..2]);
    let (started, error) = run(None, &names);
    assert_eq!(started, ["bad_1", "bad_2", "good_2"]);
    assert!(error.ends_with("SEED=70:\n  bad_1\n  bad_2"), "{error}");

    assert_eq!(run(Some("5"), &names).0, names, "another seed begins anew");
    assert!(run(Some(""), &names).1.contains("SEED=5:"));
}

#[test]
fn a_listing_has_the_selected_tests_and_is_never_empty() {
    let list = |filter: &str| {
        let mut tests = Command::new(std::env::current_exe().unwrap());
        list_tests(tests.args([filter, "--include-ignored", "--skip", "faults_"]))
    };
    assert_eq!(
        list("release::a_listing").unwrap(),
        ["release::a_listing_has_the_selected_tests_and_is_never_empty"]
    );
    assert!(list("release::faults_").is_err());
}
