//! Several cases in one test, so that they share a server or a long wait. All run, and each one that fails is named.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    thread,
};

/// Evaluates expressions one after the other.
macro_rules! in_turn {
    ($($case:expr),+ $(,)?) => {
        $crate::cases::run_in_turn(&[$((stringify!($case), &|| $case)),+])
    };
}

/// Evaluates expressions at the same time, for cases that share a costly server. Put `parallel_cases` into the path of the test, so
/// that the runner leaves room for them.
macro_rules! at_once {
    ($($case:expr),+ $(,)?) => {
        $crate::cases::run_at_once(&[$((stringify!($case), &|| $case)),+])
    };
}

pub(crate) use {at_once, in_turn};

#[track_caller]
pub fn run_in_turn(cases: &[(&str, &dyn Fn())]) {
    report(cases.iter().map(|(name, case)| (*name, catch_unwind(AssertUnwindSafe(case)).is_ok())));
}

#[track_caller]
pub fn run_at_once(cases: &[(&str, &(dyn Fn() + Sync))]) {
    let results: Vec<_> = thread::scope(|scope| {
        let start = |name: &str, case| thread::Builder::new().name(name.into()).spawn_scoped(scope, case);
        let threads: Vec<_> = cases.iter().map(|(name, case)| (*name, start(name, case).unwrap())).collect();
        threads.into_iter().map(|(name, thread)| (name, thread.join().is_ok())).collect()
    });
    report(results.into_iter());
}

#[track_caller]
fn report<'a>(results: impl Iterator<Item = (&'a str, bool)>) {
    let failed: Vec<_> = results.filter(|(_, has_passed)| !has_passed).map(|(name, _)| name).collect();
    assert!(failed.is_empty(), "these cases failed: {failed:#?}");
}
