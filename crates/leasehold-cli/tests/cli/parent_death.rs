//! The wrapper is killed (B122, B125).

use crate::launch::{Running, Store, eventually, output, runs, state, with_tokens};
use rustix::process::{Signal, kill_process};

/// The parent-death signal reaches only the command, and the guard kills the rest.
#[test]
fn the_command_and_what_it_has_started_die_with_a_wrapper_that_was_killed() {
    let script = "trap '' TERM HUP INT; echo $$; sh -c 'echo $$; while :; do sleep 0.02; done'; true";
    for stopped in [false, true] {
        let store = Store::new();
        let mut running = Running::start(store.run(&[], script));
        let group = [running.pid_line(), running.pid_line()];
        running.wait_until_idle();
        if stopped {
            store.pause(&running);
        }
        running.signal(Signal::KILL);
        running.wait();
        eventually("both die", || !group.into_iter().any(runs));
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

/// B122, B125: the next term learns of the crash.
#[test]
fn the_lease_is_free_at_once_with_a_crash_witness_and_otherwise_after_the_ttl() {
    for (options, next) in [(&["--ttl=1h", "--crash-witness"][..], "crashed #2\n"), (&[], "expired #2\n")] {
        let store = Store::counting();
        let mut first = Running::until(store.run(options, "echo up; exec sleep 100"), "up");
        first.signal(Signal::KILL);
        first.wait();
        if options.is_empty() {
            assert_eq!(output(&mut store.run(&["--try"], "true")).0, 75);
            store.expire();
        }
        let mut second = Running::start(store.run(&[], "echo $LEASEHOLD_PREDECESSOR $LEASEHOLD_FENCE"));
        assert_eq!((second.code(), second.stdout()), (0, with_tokens(next)));
    }
}
