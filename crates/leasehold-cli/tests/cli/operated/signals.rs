//! Signals that are meant for the command, and nested leases.

use crate::launch::{Running, Store, eventually, in_shell, output};
use rustix::process::Signal;
use std::process::Command;

/// As a daemon: without a terminal that could be hung up.
fn daemon(command: &Command) -> Running {
    Running::start(in_shell("exec setsid \"$0\" \"$@\"", command))
}

/// A certificate renewal sends HUP to all daemons.
#[test]
fn a_reload_goes_to_the_command_and_a_waiter_ignores_it() {
    let store = Store::new();
    let script = "trap 'echo reloaded' HUP; trap 'exit 0' TERM; echo leads; while :; do sleep 0.02; done";
    let mut leader = daemon(&store.elect(&["--replica=one"], script));
    leader.expect_line("leads");
    let candidate = daemon(&store.elect(&["--replica=two"], script));
    let waiting = daemon(&store.run(&["--replica=three", "--priority=-1"], "echo runs"));
    eventually("both are in line", || store.status()["candidates"].as_array().map(Vec::len) == Some(2));
    for running in [&leader, &candidate, &waiting] {
        running.signal(Signal::HUP);
    }
    leader.expect_line("reloaded");
    leader.signal(Signal::TERM);
    assert_eq!(leader.code(), 0);
    candidate.expect_line("leads");
    candidate.signal(Signal::TERM);
    waiting.expect_line("runs");
}

/// A script under a lease calls another that asks for the same one.
#[test]
fn a_wrapper_does_not_wait_for_the_one_that_started_it() {
    let store = Store::new();
    let inner =
        |name: &str| format!("'{}' run {name} -- echo inner; echo $?", env!("CARGO_BIN_EXE_leasehold"));
    let (code, out, err) = output(&mut store.run(&[], &inner("job")));
    assert_eq!((code, &*out), (0, "75\n"), "{err}");
    assert!(err.contains("by the command that started this one"), "{err}");
    let (_, out, err) = output(&mut store.run(&[], &inner("another")));
    assert_eq!((&*out, &*err), ("inner\n0\n", ""));
}
