//! Signals to the wrapper reach all of the command's group (B122).

use crate::launch::{JOB, Running, Store, eventually, in_shell, runs, state};
use rustix::process::Signal;
use std::process::Command;

#[test]
fn every_handled_signal_reaches_the_whole_group() {
    let store = Store::new();
    for (name, signal) in [
        ("HUP", Signal::HUP),
        ("INT", Signal::INT),
        ("QUIT", Signal::QUIT),
        ("TERM", Signal::TERM),
        ("USR1", Signal::USR1),
        ("USR2", Signal::USR2),
        ("WINCH", Signal::WINCH),
    ] {
        // An outer and an inner shell in one group, which print the signal that they get.
        let script = format!(
            "trap 'echo outer {name}' {name}
             sh -c 'trap \"echo inner {name}; exit 0\" {name}; echo ready; while :; do sleep 0.02; done'
             exit 7"
        );
        let mut running = Running::until(store.run(&[], &script), "ready");
        running.signal(signal);
        running.expect_line(&format!("inner {name}"));
        running.expect_line(&format!("outer {name}"));
        assert_eq!(running.code(), 7, "{name}");
    }
}

/// What `nohup` ignores must stay ignored, by the wrapper and by the command.
#[test]
fn a_signal_that_was_ignored_at_the_start_stays_ignored() {
    leasehold_testkit::needs::linux();
    let store = Store::new();
    let inner = "grep SigIgn /proc/self/status; echo $$; exec sleep 100";
    let mut running = Running::start(in_shell("trap '' HUP; exec \"$0\" \"$@\"", &store.run(&[], inner)));
    let mask = running.line();
    let mask = u64::from_str_radix(mask.trim_start_matches("SigIgn:").trim(), 16).unwrap();
    assert_eq!(mask & 1, 1, "HUP is signal 1: {mask:b}");
    let command = running.pid_line();
    running.signal(Signal::HUP);
    // Signals are handled in order, so HUP would have arrived before USR1.
    running.signal(Signal::USR1);
    assert_eq!(running.code(), 128 + 10);
    assert!(!runs(command));
}

#[test]
fn a_stopped_command_can_go_on_and_answers_a_term_in_its_own_time() {
    let store = Store::new();
    let script = "trap 'sleep 0.3; echo term; exit 3' TERM; echo $$; kill -STOP $$; echo awake
                  while :; do sleep 0.02; done";
    // The grace applies only when leasehold ends the command, not to a signal from outside.
    let mut running = Running::start(store.run(&["--grace=10ms"], script));
    let command = running.pid_line();
    eventually("the command stops", || state(command) == Some('T'));
    running.signal(Signal::CONT);
    running.expect_line("awake");
    running.signal(Signal::TERM);
    running.expect_line("term");
    assert_eq!(running.code(), 3);
}

/// As when an ordinary user runs `sudo` under the wrapper. Only root can set this up: a wrapper that may not signal other
/// users, and a command of another user.
#[test]
#[ignore = "needs root"]
fn a_command_of_another_user_is_reported_once_and_waited_for() {
    leasehold_testkit::needs::root();
    let store = Store::new();
    let script = "echo ready; read end; exit 6";
    let command = ["setpriv", "--reuid=65534", "--clear-groups", "sh", "-c", script];
    let wrapper = store.leasehold(["run", JOB, "--ttl=180s", "--"].iter().chain(&command));
    let wrapper =
        in_shell("exec setpriv --inh-caps=-kill --bounding-set=-kill \"$0\" \"$@\" 2>said", &wrapper);
    let said = || std::fs::read_to_string(store.path("said")).unwrap();
    let mut running = Running::with_input(wrapper);
    running.expect_line("ready");
    running.signal(Signal::TERM);
    eventually("it is told", || said().contains("`sudo leasehold run … -- COMMAND`"));
    running.close_stdin();
    assert_eq!(running.code(), 6);
    // TERM, and the CONT that goes with it, were both refused.
    assert_eq!(said().lines().count(), 1, "{}", said());
}

/// A certificate renewal sends HUP to all daemons.
#[test]
fn a_reload_goes_to_the_command_and_a_waiter_ignores_it() {
    let store = Store::new();
    let script = "trap 'echo reloaded' HUP; trap 'exit 0' TERM; echo leads; while :; do sleep 0.02; done";
    // Without a terminal that could be hung up.
    let daemon = |command: &Command| Running::start(in_shell("exec setsid \"$0\" \"$@\"", command));
    let mut leader = daemon(&store.elect(&["--replica=one"], script));
    leader.expect_line("leads");
    let candidate = daemon(&store.elect(&["--replica=two"], script));
    let waiting = daemon(&store.run(&["--replica=three", "--priority=-1"], "echo runs"));
    store.wait_for_candidates(2);
    for running in [&leader, &candidate, &waiting] {
        running.signal(Signal::HUP);
    }
    leader.expect_line("reloaded");
    leader.stop();
    candidate.expect_line("leads");
    candidate.signal(Signal::TERM);
    waiting.expect_line("runs");
}
