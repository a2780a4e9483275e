//! A named scenario, and how it is selected and run.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use tokio::time::timeout;

use crate::report::{Figure, Report, Row};

pub(crate) const MS: Duration = Duration::from_millis(1);
pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// Each scenario runs once with each of these delays, which cover one interval of renewals at the default ttl.
const PHASES: [Duration; 3] =
    [Duration::from_millis(130), Duration::from_millis(1290), Duration::from_millis(2450)];
/// A run that takes more simulated time hangs.
const LONGEST_RUN: Duration = Duration::from_hours(2);

type Script = dyn Fn(Duration) -> LocalBoxFuture<'static, Result<Vec<Figure>>> + Sync;

pub(crate) struct Scenario {
    name: String,
    script: Box<Script>,
}

impl Scenario {
    /// The script waits for the given delay before its first event. It must return the same figures in each run.
    pub(crate) fn new<F>(name: String, script: impl Fn(Duration) -> F + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Vec<Figure>>> + 'static,
    {
        Self { name, script: Box::new(move |phase| script(phase).boxed_local()) }
    }

    fn run(&self) -> Result<Vec<Row>> {
        let mut runs = Vec::new();
        for phase in PHASES {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
            let figures = runtime.block_on(async { timeout(LONGEST_RUN, (self.script)(phase)).await });
            runs.push(figures.context("it does not end")??);
        }
        Ok(Row::from_runs(&self.name, &runs))
    }
}

/// Whether the pattern matches the whole name. `*` stands for any text.
pub(crate) fn matches(pattern: &str, name: &str) -> bool {
    let Some((prefix, pattern)) = pattern.split_once('*') else { return pattern == name };
    let Some(rest) = name.strip_prefix(prefix) else { return false };
    (0..=rest.len()).filter_map(|skipped| rest.get(skipped..)).any(|rest| matches(pattern, rest))
}

/// Keeps the scenarios with one of the patterns in their names, or all if there is no pattern.
pub(crate) fn select(mut scenarios: Vec<Scenario>, patterns: &[String]) -> Result<Vec<Scenario>> {
    let contains = |scenario: &Scenario, pattern: &str| matches(&format!("*{pattern}*"), &scenario.name);
    for pattern in patterns {
        let is_used = scenarios.iter().any(|scenario| contains(scenario, pattern));
        ensure!(is_used, "no scenario has `{pattern}` in its name");
    }
    if !patterns.is_empty() {
        scenarios.retain(|scenario| patterns.iter().any(|pattern| contains(scenario, pattern)));
    }
    Ok(scenarios)
}

/// Runs the scenarios on one thread for each core.
pub(crate) fn run_all(scenarios: &[Scenario]) -> Result<Report> {
    let results: Vec<_> = scenarios.iter().map(|_| OnceLock::new()).collect();
    let next = AtomicUsize::new(0);
    let run_remaining = || {
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(scenario) = scenarios.get(index) else { break };
            results[index]
                .get_or_init(|| scenario.run().with_context(|| format!("{} has failed", scenario.name)));
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(run_remaining);
        }
    });
    let mut rows = Vec::new();
    for result in results {
        rows.extend(result.into_inner().context("a scenario was not run")??);
    }
    Ok(Report { version: env!("CARGO_PKG_VERSION").to_owned(), rows })
}

#[test]
fn a_pattern_covers_the_whole_name() {
    assert!(matches("*/stop/*=2s", "election/stop/warm-up=2s,start=2s"));
    assert!(matches("a*", "a"));
    assert!(!matches("*/stop", "election/stop-all"));
    assert!(!matches("stop*", "election/stop"));
}

#[test]
fn a_pattern_that_selects_nothing_is_an_error() {
    let scenarios =
        || Vec::from(["a/b", "c/d"].map(|name| Scenario::new(name.into(), async |_| Ok(Vec::new()))));
    assert_eq!(select(scenarios(), &[]).unwrap().len(), 2);
    assert_eq!(select(scenarios(), &["/b".into()]).unwrap().len(), 1);
    assert!(select(scenarios(), &["/b".into(), "e".into()]).is_err());
}
