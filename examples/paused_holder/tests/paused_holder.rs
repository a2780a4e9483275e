//! The demo, run as users run it.

#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

use leasehold_testkit::{process::Process, steps::PATIENCE};
use std::process::Command;

/// Runs the demo, expects the exit code, and returns all that it printed.
fn run(args: &[&str], code: i32) -> String {
    let mut demo = Process::spawn(Command::new(env!("CARGO_BIN_EXE_paused_holder")).args(args)).unwrap();
    assert_eq!(demo.blocking_exit(PATIENCE * 3).code(), Some(code), "{}", demo.report());
    demo.report()
}

/// Returns the tokens with which A and B have got the lease.
fn tokens(round: &str) -> (u64, u64) {
    let after = |text| round.split_once(text).unwrap().1.split([',', ' ']).next().unwrap().parse().unwrap();
    (after("A  holds the lease with token "), after("B  takes over with token "))
}

mod real_deadline {
    #[test]
    fn the_late_write_lands_without_a_fence_and_is_refused_for_the_token_of_the_successor() {
        let output = super::run(&["--ttl", "6s"], 0);
        let (without, with) = output.split_once("With a fence").unwrap();
        let (former, _) = super::tokens(without);
        assert!(without.contains(&format!("A  writes with token {former}: accepted")), "{output}");
        let (former, next) = super::tokens(with);
        assert!(
            with.contains(&format!("A  writes with token {former}: refused, current is {next}")),
            "{output}"
        );
        assert!(former < next, "I2: {output}");
        assert_eq!(output.matches("B still holds the lease").count(), 2, "{output}");
    }
}

#[test]
fn a_store_that_cannot_be_shared_is_refused_before_anything_is_started() {
    let output = run(&["--store", "memory:"], 1);
    assert!(output.contains("lives in one process"), "{output}");
}
