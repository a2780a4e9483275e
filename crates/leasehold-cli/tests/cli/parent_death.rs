//! The wrapper is killed (B122, B125).

use crate::launch::{Running, Store, eventually, output, runs, state};
use rustix::process::{Signal, kill_process};

#[test]
fn the_command_dies_with_a_wrapper_that_was_killed() {
    let store = Store::new();
    let mut running =
        Running::start(store.run(&[], "trap '' TERM HUP INT; echo $$; while :; do sleep 0.02; done"));
    let command = running.pid_line();
    running.signal(Signal::KILL);
    running.wait();
    eventually("the command dies", || !runs(command));
}

/// The parent-death signal reaches only the command, and the guard kills the rest.
#[test]
fn what_the_command_has_started_dies_with_a_wrapper_that_was_killed() {
    let script = "trap '' TERM HUP INT; sh -c 'echo $$; while :; do sleep 0.02; done'; true";
    for stopped in [false, true] {
        let store = Store::new();
        let mut running = Running::start(store.run(&[], script));
        let started = running.pid_line();
        running.wait_until_idle();
        if stopped {
            store.pause(&running);
        }
        running.signal(Signal::KILL);
        running.wait();
        eventually("it dies", || !runs(started));
    }
}

#[test]
fn the_guard_exits_with_its_wrapper_and_ignores_signals() {
    let store = Store::new();
    let mut running = Running::with_input(store.run(&[], "echo ready; read end; exit 6"));
    running.expect_line("ready");
    let guard = running.guard();
    // It blocks all signals before it first sleeps.
    eventually("the guard listens", || state(guard) == Some('S'));
    for signal in [Signal::TERM, Signal::INT, Signal::HUP] {
        kill_process(guard, signal).unwrap();
    }
    assert!(runs(guard));
    running.close_stdin();
    assert_eq!(running.code(), 6);
    eventually("the guard leaves", || !runs(guard));
}

#[test]
fn the_command_dies_with_a_wrapper_that_was_killed_while_stopped() {
    let store = Store::new();
    let mut running = Running::start(store.run(&[], "echo $$; exec sleep 100"));
    let command = running.pid_line();
    running.signal(Signal::STOP);
    running.signal(Signal::KILL);
    running.wait();
    eventually("the command dies", || !runs(command));
}

/// B122, B125: the lease is free as soon as the process has died, whatever the ttl, and the next term learns of the crash.
#[test]
fn with_a_session_the_next_replica_need_not_wait_for_the_ttl() {
    let store = Store::new();
    let mut first = Running::start(store.run(&["--ttl=1h", "--crash-witness"], "echo up; exec sleep 100"));
    first.expect_line("up");
    first.signal(Signal::KILL);
    first.wait();
    let mut second = Running::start(store.run(&[], "echo $LEASEHOLD_PREDECESSOR $LEASEHOLD_FENCE"));
    second.expect_line("crashed 2");
    assert_eq!(second.code(), 0);
}

#[test]
fn without_a_session_the_lease_is_free_after_the_ttl() {
    let store = Store::new();
    let mut first = Running::start(store.run(&[], "echo up; exec sleep 100"));
    first.expect_line("up");
    first.signal(Signal::KILL);
    first.wait();
    assert_eq!(output(&mut store.run(&["--try"], "true")).0, 75);
    store.expire();
    let mut second = Running::start(store.run(&[], "echo $LEASEHOLD_PREDECESSOR $LEASEHOLD_FENCE"));
    second.expect_line("expired 2");
    assert_eq!(second.code(), 0);
}
