//! Nothing of a command's group outlives its wrapper, whatever it does (B122, I6).
//!
//! Most of these let `elect` end its command, by a TERM that it answers itself.

use crate::launch::{Running, Store, eventually, runs, state};
use rustix::process::{Pid, Signal, kill_process};

#[test]
fn a_command_that_ignores_term_is_killed_after_its_grace_even_if_it_is_stopped() {
    for stop in ["", "sh -c 'kill -STOP $$' & kill -STOP $$;"] {
        let store = Store::new();
        let script = format!("trap '' TERM; echo $$; {stop} while :; do sleep 0.02; done");
        let mut running = Running::start(store.elect(&["--grace=100ms"], &script));
        let command = running.pid_line();
        eventually("it stops", || stop.is_empty() || state(command) == Some('T'));
        running.stop();
        assert!(!runs(command));
        assert_eq!(store.status()["predecessor"]["fate"], "released");
    }
}

#[test]
fn the_second_int_ends_the_grace() {
    let store = Store::new();
    let script = "trap '' INT; trap 'echo term' TERM; echo $$; while :; do sleep 0.02; done";
    let mut running = Running::start(store.elect(&["--grace=20s"], script));
    let command = running.pid_line();
    running.signal(Signal::INT);
    running.expect_line("term");
    running.signal(Signal::INT);
    assert_eq!(running.code(), 0);
    assert!(!runs(command));
}

#[test]
fn what_a_command_leaves_behind_ends_before_the_wrapper() {
    let store = Store::new();
    let script = "(trap '' TERM; exec sleep 100) & echo $!; exit 5";
    let mut running = Running::start(store.run(&["--grace=100ms"], script));
    let left = running.pid_line();
    assert_eq!(running.code(), 5);
    assert!(!runs(left));
}

#[test]
fn an_orphan_of_an_orphan_is_ended_and_reaped() {
    let store = Store::new();
    // The shell in the middle exits at once, so the wrapper adopts its child.
    let script = "sh -c 'sleep 100 & echo $!'; echo ready; exec sleep 100";
    let mut running = Running::start(store.elect(&["--grace=20s"], script));
    let orphan = running.pid_line();
    running.expect_line("ready");
    running.stop();
    assert_eq!(state(orphan), None, "reaped, not left to somebody else");
}

#[test]
fn a_stopped_command_gets_its_term_and_is_not_killed_within_its_grace() {
    let store = Store::new();
    let script =
        "trap 'sleep 0.2; echo term; exit 0' TERM; echo $$; kill -STOP $$; while :; do sleep 0.02; done";
    let mut running = Running::start(store.elect(&["--grace=20s"], script));
    let command = running.pid_line();
    eventually("it stops", || state(command) == Some('T'));
    running.signal(Signal::TERM);
    running.expect_line("term");
    assert_eq!((running.code(), runs(command)), (0, false));
    assert_eq!(store.status()["predecessor"]["fate"], "released");
}

#[test]
fn a_zombie_that_its_parent_never_reaps_does_not_hold_the_wrapper() {
    let store = Store::new();
    // The subshell starts a sleep in the group and then leaves the group itself, for a program that reaps nothing.
    let script = "(sleep 100 & echo $! > member; exec setsid sleep 100) & echo $!; read end; exit 0";
    // The wrapper inherits this, and its sleeps last as long as on a busy host.
    #[cfg(target_os = "linux")]
    rustix::thread::set_current_timer_slack(std::num::NonZeroU64::new(50_000_000)).unwrap();
    let mut running = Running::with_input(store.run(&["--grace=100ms"], script));
    let deserter = running.pid_line();
    // As long as it is a shell it may still reap.
    eventually("it has left", || {
        let name = std::fs::read_to_string(format!("/proc/{}/comm", deserter.as_raw_pid()));
        name.is_ok_and(|name| name == "sleep\n")
    });
    let member = Pid::from_raw(store.lines("member")[0].parse().unwrap()).unwrap();
    running.close_stdin();
    assert_eq!(running.code(), 0);
    assert_eq!(state(member), Some('Z'), "dead, and its parent does not care");
    assert!(runs(deserter), "it left the group on purpose");
    kill_process(deserter, Signal::KILL).unwrap();
    eventually("the deserter ends", || !runs(deserter));
}

#[test]
fn waiting_for_the_lease_can_be_broken_off() {
    let store = Store::new();
    let _holder = store.holder(&[]);
    for (verb, signal, code) in [
        ("run job", Signal::TERM, 128 + 15),
        ("elect job", Signal::TERM, 0),
        ("slot job --at=2026-03-01T02:00Z", Signal::QUIT, 128 + 3),
    ] {
        let mut waiting = Running::start(store.command(&format!("{verb} -- echo must not run")));
        store.wait_for_candidates(1);
        waiting.signal(signal);
        assert_eq!(waiting.code(), code, "{verb}");
        assert_eq!(store.status()["candidates"], serde_json::json!([]), "nothing of it stays (I11)");
    }
}
