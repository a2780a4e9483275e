//! The conformance suite for stores: one test for each promise of [`leasehold_core::store`], whose numbered
//! rules the cases cite.
//!
//! For a store of your own, write a function that returns a fresh, empty store, and pass it to
//! [`conformance!`](crate::conformance!). Each case becomes a `#[test]` of its own, so a failure names the
//! rule that was broken:
//!
//! ```
//! use leasehold_core::{ManualClock, MemoryStore};
//! use leasehold_testkit::conformance::Subject;
//! use std::sync::Arc;
//!
//! async fn fresh() -> Subject {
//!     let clock = ManualClock::default();
//!     let store = Arc::new(MemoryStore::new(Arc::new(clock.clone())));
//!     let crashing = store.clone();
//!     let subject = Subject::new(store.clone(), store.clone(), clock);
//!     subject.damaged_through((*store).clone()).crashed_by(move |replica| {
//!         let store = crashing.clone();
//!         Box::pin(async move { drop(store.crash(&replica)) })
//!     })
//! }
//!
//! leasehold_testkit::conformance!(fresh);
//! # fn main() {}
//! ```
//!
//! * The second handle of [`Subject::new`] should be a connection of its own. If your client reads any clock,
//!   give the second one a clock that is hours off: it must make no difference (rule 11).
//! * The third argument advances the store's time. Use a [`ManualClock`](leasehold_core::ManualClock) if the
//!   store's clock can be replaced, [`FastForward`] for a driver on a real server, or [`Observing`] for a
//!   store without a clock. These simulate time, so also run [`real_expiry`]. [`RealTime`] suits any store.
//! * [`Subject::damaged_by`] says how to damage a record (rule 8), [`Subject::crashed_by`] how to end a
//!   holder's process.
//! * [`run_all`] runs all cases in one test, so that they can share a server.
//!
//! The cases tolerate a slow machine: a lease that must stay held has a ttl of at least half an hour, or the
//! longest that the store allows.
//!
//! Some cases cannot run against every store. They are reported on stderr as `not run: CASE: REASON`:
//!
//! - Rule 8 needs a way to damage a record, and the case for message expiry needs simulated time. [`run_all`]
//!   fails if either cannot run. The other runners only report it.
//! - The `sharers_…` cases need shared holds, which are optional, so skipping them never fails a test. A
//!   store built on a [`Driver`](leasehold_core::driver::Driver) always supports shared holds.
//!
//! The suite cannot check which failures the store's contents survive, or what happens when its server fails.
//! Test that with the real server and the [`faults`](crate::faults).

#[macro_use]
mod cases;
mod acquire;
mod damage;
mod dropped;
mod expiry;
mod fast_forward;
mod forgetting;
mod gate;
mod handoff;
mod holding;
mod ledgers;
mod listing;
mod messages;
mod names;
mod observing;
mod passing;
mod predecessor;
mod promises;
mod roster;
mod semaphores;
mod sharing;
mod shortcuts;
mod subject;
mod ttl;
mod waking;
mod watching;

pub use crate::fixtures::{lease, replica, won};
pub use expiry::real_expiry;
pub use fast_forward::FastForward;
pub use observing::Observing;
pub use passing::{Passing, RealTime};
pub use subject::Subject;

use futures_util::future::LocalBoxFuture;
use std::{
    io::Write,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::Duration,
};

/// The time limit of one case. It is far above what any case needs, and only turns a hang into a failure.
const CASE_TIMEOUT: Duration = Duration::from_secs(150);
/// How many cases [`run_all`] runs at a time.
const PARALLEL_CASES: usize = 4;

/// One case of the suite.
#[derive(Clone, Copy)]
pub struct Case {
    /// The name, which states the required behaviour. The cases of numbered rules begin with `rule_`.
    pub name: &'static str,
    // The future is not `Send`, because a case runs on the thread of its test.
    run: fn(Subject) -> LocalBoxFuture<'static, ()>,
}

impl Case {
    /// Returns whether the case waits for a claim or another entry to age or expire. In [`RealTime`], such a
    /// case takes seconds.
    #[must_use]
    pub fn is_timed(&self) -> bool {
        const TIMED_NAME_PARTS: [&str; 18] = [
            "rule_02_the_counter_outlives",
            "rule_02_forgotten_names",
            "rule_03_renewing_keeps",
            "rule_03_a_late_",
            "rule_04_a_repeated_attempt",
            "rule_04_an_attempt_is_spent",
            "rule_05_after_the_window",
            "rule_06_every_end_of_a_term",
            "rule_06_a_note_passed_over",
            "rule_06_the_trace_of_the_last_step",
            "rule_11_",
            "sharers_give_the_term",
            "sharers_lose_their_seats",
            "sharers_take_their_ttl",
            "the_record_of_a_semaphore",
            "a_fraction_of_a_millisecond",
            "a_candidacy_ends_by_withdrawal",
            "pass_over_expired_entries",
        ];
        TIMED_NAME_PARTS.iter().any(|part| self.name.contains(part))
    }

    /// Returns why this case cannot run, if `subject` lacks a damage hook or simulated time that it needs.
    fn skip_reason(&self, subject: &Subject) -> Option<&'static str> {
        if self.name.starts_with("rule_08_") && subject.damage().is_none() {
            Some("the subject does not say how to damage a record (Subject::damaged_by)")
        } else if self.name == "an_old_message_is_gone" && subject.is_real() {
            Some("in real time it would take over a minute (see FastForward)")
        } else {
            None
        }
    }
}

impl std::fmt::Debug for Case {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

/// Defines `CASES` from the list in the module `cases`.
macro_rules! registry {
    ($($group:ident::$case:ident)*) => {
        /// Every case, grouped by topic.
        pub const CASES: &[Case] = &[$(Case {
            name: stringify!($case),
            run: |subject| Box::pin($group::$case(subject)),
        }),*];
    };
}

__leasehold_cases!([registry]);

/// Runs the case `name` on a new runtime, against the subject that `build` returns. The tests of
/// [`conformance!`](crate::conformance!) call this.
///
/// # Panics
/// If the store breaks the case's rule or hangs, or if no case has this name.
pub fn run<F: Future<Output = Subject>>(name: &str, build: impl FnOnce() -> F) {
    if let Err(reason) = run_erased(name, Box::pin(async { build().await })) {
        report_not_run(name, reason);
    }
}

fn report_not_run(name: &str, reason: &str) {
    // The test harness would hide the output of `eprintln!` for a test that passes.
    let _ = writeln!(std::io::stderr(), "not run: {name}: {reason}");
}

/// Runs the cases that match `is_selected` sequentially in one test. `build` receives the index of the case,
/// from which it can derive a unique key prefix.
///
/// # Panics
/// Panics if any case failed. All selected cases run first, and the message lists the failures.
pub fn run_each<F: Future<Output = Subject>>(
    is_selected: impl Fn(&Case) -> bool,
    build: impl Fn(usize) -> F,
) {
    let mut failed = Vec::new();
    for (number, case) in CASES.iter().enumerate() {
        if !is_selected(case) {
            continue;
        }
        let outcome = catch_unwind(AssertUnwindSafe(|| run(case.name, || build(number))));
        if outcome.is_err() {
            failed.push((number, case));
        }
    }
    assert!(failed.is_empty(), "{failed:?}");
}

/// Runs all cases in one test, several at a time, so that they can share a server. `build` receives the index
/// of the case, from which it can derive a unique key prefix.
///
/// # Panics
/// Panics if any case failed, or could not run because its subject cannot damage a record or simulate time.
/// All cases run first, and the message lists the failures.
pub fn run_all<F: Future<Output = Subject>>(build: impl Fn(usize) -> F + Sync) {
    let next_number = AtomicUsize::new(0);
    let run_remaining_cases = || {
        let mut failures = Vec::new();
        loop {
            let number = next_number.fetch_add(1, Ordering::Relaxed);
            let Some(case) = CASES.get(number) else { return failures };
            if let Err(failure) = run_on_named_thread(case.name, || build(number)) {
                failures.push(failure);
            }
        }
    };

    let failures: Vec<_> = thread::scope(|scope| {
        let workers = [(); PARALLEL_CASES].map(|()| scope.spawn(run_remaining_cases));
        workers.into_iter().flat_map(|worker| worker.join().expect("a thread for each case")).collect()
    });
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Runs a case on a thread that is named after it, so that a panic message shows the name. If the case fails
/// or cannot run, the error is its line for the final report.
fn run_on_named_thread<F: Future<Output = Subject>>(
    name: &str,
    build: impl FnOnce() -> F + Send,
) -> Result<(), String> {
    let outcome = thread::scope(|scope| {
        let run_case = move || run_erased(name, Box::pin(async move { build().await }));
        thread::Builder::new().name(name.to_owned()).spawn_scoped(scope, run_case).expect("a thread").join()
    });
    match outcome {
        Ok(Ok(())) => Ok(()),
        Ok(Err(reason)) => Err(format!("not run: {name}: {reason}")),
        Err(_) => Err(format!("failed: {name}")),
    }
}

/// Runs a case, or returns its [`Case::skip_reason`]. A case for unsupported shared holds is reported as not
/// run, and returns `Ok`. This function is not generic, so that the runtime is compiled only once.
fn run_erased(name: &str, subject: LocalBoxFuture<'_, Subject>) -> Result<(), &'static str> {
    let case = CASES.iter().find(|case| case.name == name).expect("a case of this suite");
    // Two workers, so that concurrent requests are really concurrent.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let subject = subject.await.with_long_ttl();
        if let Some(reason) = case.skip_reason(&subject) {
            return Err(reason);
        }
        // Shared holds are optional, so skipping these cases must not fail `run_all`.
        if name.starts_with("sharers_") && !sharing::is_supported(&subject).await {
            report_not_run(name, "the store does not support shared holds");
            return Ok(());
        }

        let result = tokio::time::timeout(CASE_TIMEOUT, (case.run)(subject)).await;
        result.unwrap_or_else(|_| panic!("{name} did not end within {CASE_TIMEOUT:?}"));
        Ok(())
    })
}
