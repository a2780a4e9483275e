//! Tries seeds on all cores until one fails, and then leaves out the faults that this failure does not need.

use crate::{
    Cluster, lock, replay,
    subprocess::{self, Launcher},
    trial::{Outcome, Trial},
};
use leasehold::BoxError;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    ops::Range,
    sync::Mutex,
    thread,
};

const SEED_VARIABLE: &str = "LEASEHOLD_SEED";
/// How many runs the shrinking of a failure may take.
const SHRINKING_RUNS: usize = 40;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    AnyFailure,
    SmallFailure,
}

/// What the seeds up to the first failure have shown.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub struct Findings {
    /// How many have begun.
    pub faults: u64,
    /// The report.
    pub failure: Option<String>,
    /// By seed: a hash of all its log messages, requests to the database and bytes on the links, with their times.
    pub digests: BTreeMap<u64, u64>,
    /// How often each fault has struck, and each limit was reached.
    pub reached: BTreeMap<String, u64>,
}

#[track_caller]
pub(crate) fn search(
    seeds: Range<u64>,
    goal: Goal,
    test: impl AsyncFn(&Cluster) -> Result<(), BoxError> + Sync,
) -> Findings {
    assert!(!seeds.is_empty(), "the range {seeds:?} has no seed");
    let findings = subprocess::serve(&test).unwrap_or_else(|| {
        let (chosen, launcher) = (chosen_trial(), replay::is_available().then(Launcher::new));
        let run = |trial: &Trial| match &launcher {
            Some(launcher) => launcher.run(trial, chosen.is_some()),
            None => trial.run(chosen.is_some(), &test),
        };
        let outcomes = match chosen.clone() {
            Some(trial) => run_until_failure([trial].into_iter(), &run),
            None => run_until_failure(seeds.map(|seed| Trial { seed, kept: None }), &run),
        };
        let mut findings = Findings::default();
        for (trial, outcome) in outcomes {
            findings.add(&trial, &outcome);
            if outcome.failure.is_some() {
                // Unless a run repeats, it proves nothing that it passes without a fault.
                let shrinks = goal == Goal::SmallFailure && launcher.is_some() && chosen.is_none();
                let struck = outcome.struck.len();
                if shrinks {
                    announce(&trial, &outcome);
                }
                let (trial, outcome) = if shrinks { shrink(trial, outcome, run) } else { (trial, outcome) };
                findings.failure = Some(report(&trial, &outcome, struck));
                break;
            } else if chosen.is_some() {
                print!("{}", outcome.output);
            }
        }
        findings
    });
    subprocess::remember(&findings);
    findings
}

fn chosen_trial() -> Option<Trial> {
    let text = std::env::var(SEED_VARIABLE).ok().filter(|text| !text.trim().is_empty())?;
    Some(
        text.parse().unwrap_or_else(|_| {
            panic!("{SEED_VARIABLE} is {text:?}, which is no number, and not like 7:3,9")
        }),
    )
}

/// In the order of their seeds. All before a failure have run, so the first one does not depend on the number of cores.
fn run_until_failure(
    trials: impl Iterator<Item = Trial> + Send,
    run: &(impl Fn(&Trial) -> Outcome + Sync),
) -> Vec<(Trial, Outcome)> {
    let (trials, outcomes) = (Mutex::new(Some(trials)), Mutex::new(Vec::new()));
    let work = || {
        for trial in std::iter::from_fn(|| lock(&trials).as_mut()?.next()) {
            let outcome = run(&trial);
            lock(&trials).take_if(|_| outcome.failure.is_some());
            lock(&outcomes).push((trial, outcome));
        }
    };
    thread::scope(|scope| {
        (0..thread::available_parallelism().map_or(1, Into::into)).for_each(|_| drop(scope.spawn(work)));
    });
    let mut outcomes = std::mem::take(&mut *lock(&outcomes));
    outcomes.sort_by_key(|(trial, _)| trial.seed);
    outcomes
}

/// Shrinking can outlast a time limit of CI. This is not printed with `eprintln!`, which the test harness would hold back.
fn announce(trial: &Trial, outcome: &Outcome) {
    let (test, failure) = (thread::current(), outcome.failure.as_deref().unwrap_or_default());
    let notice = format!(
        "{}: seed {} has failed, and is now run with fewer faults. {SEED_VARIABLE}={trial} runs it as it is.\n{failure}\n",
        test.name().unwrap_or("a test"),
        trial.seed
    );
    let _ = std::io::Write::write_all(&mut std::io::stderr(), notice.as_bytes());
}

/// Leaves out all faults, then halves, quarters and so on, and keeps each change after which it fails in the same way.
fn shrink(mut trial: Trial, mut outcome: Outcome, run: impl Fn(&Trial) -> Outcome) -> (Trial, Outcome) {
    let (wanted, mut runs) = (outcome.failure.as_deref().map(signature), 0..SHRINKING_RUNS);
    let mut size = outcome.struck.len();
    while size > 0 {
        let before: Vec<_> = outcome.struck.iter().copied().collect();
        // The last ones first: those after the cause can go without any effect on it.
        for part in before.rchunks(size) {
            let kept: BTreeSet<_> =
                outcome.struck.iter().copied().filter(|fault| !part.contains(fault)).collect();
            if kept.len() < outcome.struck.len() && runs.next().is_some() {
                let smaller = Trial { seed: trial.seed, kept: Some(kept) };
                let tried = run(&smaller);
                if tried.failure.as_deref().map(signature) == wanted {
                    (trial, outcome) = (smaller, tried);
                }
            }
        }
        let has_shrunk = outcome.struck.len() < before.len();
        size = if size == 1 && !has_shrunk { 0 } else { size.div_ceil(2).min(outcome.struck.len()) };
    }
    (trial, outcome)
}

/// How a failure begins, without its numbers.
fn signature(failure: &str) -> String {
    failure.chars().filter(char::is_ascii_alphabetic).take(40).collect()
}

fn report(trial: &Trial, outcome: &Outcome, struck_at_first: usize) -> String {
    let mut report = format!("seed {} has failed", trial.seed);
    if outcome.struck.len() < struck_at_first {
        let _ = write!(report, ", also with only {} of its {struck_at_first} faults", outcome.struck.len());
    }
    let _ = write!(report, ":\n{}", outcome.log);
    if !outcome.output.trim().is_empty() {
        let _ = writeln!(report, "It has printed:\n{}", outcome.output.trim());
    }
    report + &format!("{SEED_VARIABLE}={trial} runs it alone")
}

impl Findings {
    fn add(&mut self, trial: &Trial, outcome: &Outcome) {
        self.faults += outcome.faults;
        self.digests.insert(trial.seed, outcome.digest);
        for (what, count) in &outcome.reached {
            *self.reached.entry(what.clone()).or_default() += count;
        }
    }
}

#[test]
fn shrinking_keeps_the_faults_that_a_failure_needs_and_takes_no_other_failure_for_it() {
    let run = |trial: &Trial| {
        let struck = trial.kept.clone().unwrap_or_else(|| (0..30).collect());
        let failure = match (struck.contains(&4), struck.contains(&21)) {
            (true, true) => Some(format!("{} items are missing", struck.len())),
            (true, false) => Some("another one".into()),
            _ => None,
        };
        Outcome { struck, failure, ..Outcome::default() }
    };
    let whole = Trial { seed: 7, kept: None };
    assert_eq!(shrink(whole.clone(), run(&whole), run).0.to_string(), "7:4,21");
}
