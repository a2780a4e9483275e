//! Runs a test with many seeds on all cores until one fails, and then shrinks that failure to the faults that
//! it needs.
//!
//! A *trial* is one run of the test. With `exact_replay!`, each trial gets its own subprocess and is
//! deterministic. Otherwise trials run on threads of this process, and failures are not shrunk.

use crate::{
    Cluster,
    findings::Findings,
    journal::Journal,
    lock, replay,
    report::{Extent, Failure, Reporter, SEED_VARIABLE},
    simulation::{self, Test},
    subprocess::{self, Launcher},
    trial::{Outcome, Template, Trial},
    watchdog,
};
use leasehold::BoxError;
use std::{
    collections::BTreeSet,
    ops::Range,
    sync::{Arc, Mutex},
    thread,
};

/// The environment variable that keeps a single trial in this process and without a watchdog, for a debugger.
const DEBUG_VARIABLE: &str = "LEASEHOLD_DEBUG";
/// The exit status of a test binary in which a test has failed.
const TESTS_FAILED: i32 = 101;
/// How many runs the shrinking of a failure may take.
const MAX_SHRINKING_RUNS: usize = 40;
/// How many letters of their messages two failures must share to count as the same.
const SIGNATURE_LEN: usize = 40;

/// What a search does with the first failure that it finds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    /// Report the first failure as it is.
    AnyFailure,
    /// Announce each failure at once, and shrink the first one, if possible, before reporting it.
    SmallFailure,
}

/// Runs `test` on SQLite with each seed, until one fails.
#[track_caller]
pub(crate) fn search(
    seeds: Range<u64>,
    goal: Goal,
    test: impl AsyncFn(&Cluster) -> Result<(), BoxError> + Sync,
) -> Findings {
    let no_template = |_seed: u64| None;
    search_on(seeds, goal, || no_template, test)
}

/// Like [`search`], but runs a seed on PostgreSQL if the function that `prepare` returns has a template for
/// it. `prepare` is not called in the subprocess of a trial.
#[track_caller]
pub(crate) fn search_on<C: Fn(u64) -> Option<Template> + Sync>(
    seeds: Range<u64>,
    goal: Goal,
    prepare: impl FnOnce() -> C,
    test: impl AsyncFn(&Cluster) -> Result<(), BoxError> + Sync,
) -> Findings {
    let test = &test;
    let prepare = Box::new(|| Box::new(prepare()) as TemplateOf<'_>);
    search_erased(seeds, goal, prepare, &|cluster| Box::pin(async move { test(&cluster).await }))
}

/// Maps a seed to its PostgreSQL template, or to `None` for SQLite.
type TemplateOf<'a> = Box<dyn Fn(u64) -> Option<Template> + Sync + 'a>;

/// The body of [`search_on`]. It has no type parameters, so that it is not compiled again for each test.
#[track_caller]
fn search_erased<'a>(
    seeds: Range<u64>,
    goal: Goal,
    prepare: Box<dyn FnOnce() -> TemplateOf<'a> + 'a>,
    test: &Test<'_>,
) -> Findings {
    assert!(!seeds.is_empty(), "the range {seeds:?} has no seed");
    // In the subprocess of a trial, `serve` takes over. It returns `None` in the parent, which searches.
    let findings = subprocess::serve(test).unwrap_or_else(|| {
        // Parse the watchdog's time limit now, so that an invalid value panics once, and not in each trial.
        watchdog::hang_timeout();
        let template_of = prepare();
        match trial_from_env() {
            Some(trial) => run_single_trial(Trial { postgres: template_of(trial.seed), ..trial }, test),
            None => run_seeds(
                seeds.map(|seed| Trial { seed, kept: None, postgres: template_of(seed) }),
                goal,
                test,
            ),
        }
    });
    subprocess::remember(&findings);
    findings
}

/// Runs the one trial that the environment selects. A failure is reported with its whole log.
fn run_single_trial(trial: Trial, test: &Test<'_>) -> Findings {
    let reporter = Reporter::new();
    let is_debugged = std::env::var_os(DEBUG_VARIABLE).is_some_and(|value| !value.is_empty() && value != "0");
    // A debugger needs the trial in this process, and the watchdog would take a breakpoint for a hang.
    let outcome = if replay::is_available() {
        if is_debugged { subprocess::run_here(&trial, test) } else { Launcher::new().run(&trial) }
    } else if is_debugged {
        subprocess::on_new_thread(|| simulation::run(&trial, &Arc::default(), test))
    } else {
        subprocess::on_new_thread(|| run_in_shared_process(&trial, Extent::All, &reporter, test))
    };

    let mut findings = Findings::default();
    findings.add(&trial, &outcome);
    if outcome.failure.is_some() {
        findings.failure = Some(reporter.report(&Failure::new(trial, outcome, Extent::All)));
    } else {
        print!("{}", outcome.output);
    }
    findings
}

/// Runs trials until one fails, and reports that failure. If all pass, prints their output.
fn run_seeds(trials: impl Iterator<Item = Trial> + Send, goal: Goal, test: &Test<'_>) -> Findings {
    let reporter = Reporter::new();
    let launcher = if replay::is_available() { Some(Launcher::new()) } else { None };
    let run = |trial: &Trial| match &launcher {
        Some(launcher) => launcher.run(trial),
        None => run_in_shared_process(trial, Extent::Last, &reporter, test),
    };

    let run_and_announce = |trial: &Trial| {
        let outcome = run(trial);
        if goal == Goal::SmallFailure
            && let Some(failure) = &outcome.failure
        {
            announce_failure(&reporter, trial, failure);
        }
        outcome
    };

    let mut findings = Findings::default();
    let mut output = String::new();
    for (trial, outcome) in run_until_failure(trials, &run_and_announce) {
        findings.add(&trial, &outcome);
        if outcome.failure.is_some() {
            // Shrinking needs exact replay, or a run might pass by chance. A hang is not shrunk, because each
            // attempt would wait for the watchdog.
            let shrinks = goal == Goal::SmallFailure && launcher.is_some() && !outcome.has_hung;
            let mut failure = Failure::new(trial, outcome, Extent::Last);
            if shrinks {
                failure = repeat_and_shrink(failure, run);
            }
            findings.failure = Some(reporter.report(&failure));
            return findings;
        }
        if !outcome.output.trim().is_empty() {
            output += &format!("seed {} has printed:\n{}\n", trial.seed, outcome.output.trim());
        }
    }
    print!("{output}");
    findings
}

/// Prints a failure ahead of its report, because CI may time out during the other seeds or the shrinking.
fn announce_failure(reporter: &Reporter, trial: &Trial, failure: &str) {
    let seed = trial.seed;
    let command = reporter.command(trial);
    reporter.announce(&format!(
        "seed {seed} has failed: {failure}\n\
         Its report may take minutes. This command repeats the run with all its faults:\n{command}"
    ));
}

/// Runs a trial on this thread, in a process that other seeds and tests share. If the trial hangs, the whole
/// process exits.
fn run_in_shared_process(trial: &Trial, extent: Extent, reporter: &Reporter, test: &Test<'_>) -> Outcome {
    let journal = Arc::<Journal>::default();
    let on_hang = |outcome| {
        reporter.announce(&reporter.report(&Failure::new(trial.clone(), outcome, extent)));
        std::process::exit(TESTS_FAILED)
    };
    watchdog::watch(&journal, on_hang, || simulation::run(trial, &journal, test))
}

/// Parses [`SEED_VARIABLE`]. Returns `None` if it is unset or blank, and panics if it is malformed.
fn trial_from_env() -> Option<Trial> {
    let text = std::env::var(SEED_VARIABLE).ok().filter(|text| !text.trim().is_empty())?;
    let Ok(trial) = text.parse::<Trial>() else {
        panic!("{SEED_VARIABLE} is {text:?}; expected a seed, or a seed with fault numbers such as 7:3,9")
    };
    Some(trial)
}

/// Runs trials in parallel until one fails, and returns the outcomes in the order of their seeds. All earlier
/// seeds have run by then, so the first failure does not depend on the number of cores.
fn run_until_failure(
    trials: impl Iterator<Item = Trial> + Send,
    run: &(impl Fn(&Trial) -> Outcome + Sync),
) -> Vec<(Trial, Outcome)> {
    // The first failure sets the queue to `None`, so that no thread starts another trial.
    let queue = Mutex::new(Some(trials));
    let outcomes = Mutex::new(Vec::new());
    let work = || {
        // The closure releases the lock on the queue before the trial runs.
        for trial in std::iter::from_fn(|| lock(&queue).as_mut()?.next()) {
            let outcome = run(&trial);
            if outcome.failure.is_some() {
                *lock(&queue) = None;
            }
            lock(&outcomes).push((trial, outcome));
        }
    };

    thread::scope(|scope| {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        for _ in 0..cores {
            scope.spawn(work);
        }
    });

    let mut outcomes = std::mem::take(&mut *lock(&outcomes));
    outcomes.sort_by_key(|(trial, _)| trial.seed);
    outcomes
}

/// Reruns a failed trial unchanged, and shrinks it if it fails in the same way. Adds a warning to the failure
/// if the two runs differ.
fn repeat_and_shrink(mut failure: Failure, run: impl Fn(&Trial) -> Outcome) -> Failure {
    let rerun = run(&failure.trial);
    let fails_alike = failure_signature(&rerun) == failure_signature(&failure.outcome);
    if !fails_alike || rerun.digest != failure.outcome.digest {
        let difference = match rerun.failure {
            None => "has passed",
            Some(_) if fails_alike => "has failed after other events",
            Some(_) => "has failed in another way",
        };
        failure.warning = Some(format!(
            "Warning: this seed does not repeat. A second run {difference}, so the command below may not \
             show this failure. Look for other threads, `spawn_blocking`, `rand` 0.8, `ring`, the maps of \
             `hashbrown`, files, and values from before the call of `run`."
        ));
    }

    if !fails_alike {
        return failure;
    }
    let (trial, outcome) = shrink(failure.trial, failure.outcome, run);
    Failure { trial, outcome, extent: Extent::SinceFirstFault, ..failure }
}

/// Minimizes the faults by delta debugging: tries removing all of them, then each half, each quarter and so
/// on. A removal stands if the run still fails in the same way. Tries at most [`MAX_SHRINKING_RUNS`] runs.
fn shrink(mut trial: Trial, mut outcome: Outcome, run: impl Fn(&Trial) -> Outcome) -> (Trial, Outcome) {
    let original_signature = failure_signature(&outcome);
    let mut runs = 0;
    let mut chunk_size = outcome.injected.len();
    while chunk_size > 0 {
        let faults_before: Vec<_> = outcome.injected.iter().copied().collect();
        // Try removing the latest faults first, since those injected after the cause cannot have contributed
        // to it.
        for chunk in faults_before.rchunks(chunk_size) {
            let kept: BTreeSet<_> =
                outcome.injected.iter().copied().filter(|fault| !chunk.contains(fault)).collect();
            if kept.len() < outcome.injected.len() && runs < MAX_SHRINKING_RUNS {
                runs += 1;
                let candidate = Trial { kept: Some(kept), ..trial.clone() };
                let candidate_outcome = run(&candidate);
                if failure_signature(&candidate_outcome) == original_signature {
                    trial = candidate;
                    outcome = candidate_outcome;
                }
            }
        }

        let has_shrunk = outcome.injected.len() < faults_before.len();
        if chunk_size == 1 && !has_shrunk {
            break;
        }
        chunk_size = chunk_size.div_ceil(2).min(outcome.injected.len());
    }
    (trial, outcome)
}

/// Returns the first letters of the failure's message, or `None` if the run has passed. Failures that differ
/// only in numbers have the same signature.
fn failure_signature(outcome: &Outcome) -> Option<String> {
    let message = outcome.failure.as_ref()?;
    Some(message.chars().filter(char::is_ascii_alphabetic).take(SIGNATURE_LEN).collect())
}

#[test]
fn shrinks_to_minimal_faults_with_the_same_failure() {
    let run = |trial: &Trial| {
        let injected = trial.kept.clone().unwrap_or_else(|| (0..30).collect());
        let failure = match (injected.contains(&4), injected.contains(&21)) {
            (true, true) => Some(format!("{} items are missing", injected.len())),
            (true, false) => Some("another one".into()),
            _ => None,
        };
        Outcome { injected, failure, ..Outcome::default() }
    };
    let original = Trial { seed: 7, kept: None, postgres: None };
    assert_eq!(shrink(original.clone(), run(&original), run).0.to_string(), "7:4,21");
}

#[test]
fn flaky_failure_is_not_shrunk() {
    let outcome =
        Outcome { injected: (0..30).collect(), failure: Some("by chance".into()), ..Outcome::default() };
    let original = Trial { seed: 7, kept: None, postgres: None };
    let run = |trial: &Trial| {
        assert_eq!(*trial, original);
        Outcome::default()
    };
    let failure = repeat_and_shrink(Failure::new(original.clone(), outcome, Extent::Last), run);
    assert!(failure.warning.unwrap().contains("A second run has passed"));
}

/// The binary of the unit tests does not call `exact_replay!`.
#[cfg(test)]
mod without_exact_replay {
    use super::*;
    use leasehold_testkit::{
        process::{Process, is_role},
        steps::{PATIENCE, blocking_eventually},
    };

    const ROLE: &str = "search::without_exact_replay::role_of_hanging_test";

    #[test]
    fn a_panic_in_a_blocking_call_fails_the_run() {
        let findings = search(0..1, Goal::AnyFailure, async |_| {
            let _ = tokio::task::spawn_blocking(|| panic!("in a call")).await;
            Ok(())
        });
        assert!(findings.failure.unwrap().contains("in a call"));
    }

    #[test]
    #[ignore = "a process that another test starts"]
    fn role_of_hanging_test() {
        if is_role(ROLE) {
            crate::run(0..1, async |cluster| {
                cluster.note("the last words");
                loop {
                    thread::park();
                }
            });
        }
    }

    #[test]
    #[ignore = "takes long"]
    fn a_hang_ends_the_program_with_a_report() {
        let mut process = Process::spawn(Process::role(ROLE).env("LEASEHOLD_PATIENCE", "4")).unwrap();
        assert_eq!(process.blocking_exit(PATIENCE).code(), Some(TESTS_FAILED));
        for part in ["the last words", "client hangs"] {
            blocking_eventually(part, || process.printed().1.contains(part));
        }
    }
}
