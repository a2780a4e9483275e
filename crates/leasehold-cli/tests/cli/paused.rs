//! Only the wrapper is paused, by STOP or a debugger, and its guard enforces the deadline (I1, I4).

use crate::launch::{Running, Store, eventually, in_shell, runs};
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process};
use std::fs;

/// Returns the previous limit.
#[cfg(target_os = "linux")]
fn limit_files(of: Pid, limit: Rlimit) -> Rlimit {
    rustix::process::prlimit(Some(of), Resource::Nofile, limit).unwrap()
}

#[cfg(not(target_os = "linux"))]
fn limit_files(_: Pid, limit: Rlimit) -> Rlimit {
    leasehold_testkit::needs::linux();
    limit
}

/// As on a host that is short of memory, where the guard was killed and nothing can be started for a while.
#[test]
fn a_killed_guard_is_replaced_as_soon_as_one_can_be_started() {
    let store = Store::new();
    let wrapper = store.run(&["--log=info"], "echo up; read end; exit 6");
    let mut running = Running::with_input(in_shell("exec \"$0\" \"$@\" 2>said", &wrapper));
    running.expect_line("up");
    let (guard, said) = (running.guard(), || fs::read_to_string(store.path("said")).unwrap());
    // The log opens its file with its first line, which must come before descriptors are short.
    eventually("the log is open", || !said().is_empty());
    // None of the files that the wrapper has open is lost, and it gets no pipe for another guard.
    let files = |current| {
        limit_files(running.pid(), Rlimit { current: Some(current), ..getrlimit(Resource::Nofile) })
    };
    let before = files(3).current.unwrap();
    kill_process(guard, Signal::KILL).unwrap();
    eventually("the wrapper has tried in vain", || {
        said().contains("the guard of the command was killed") && said().contains("Too many open files")
    });
    files(before);
    assert_ne!(running.guard(), guard);
    running.close_stdin();
    assert_eq!(running.code(), 6);
}

/// The wrapper was paused after a renewal and before informing its guard, and resumes with a valid lease. No signal can be
/// timed so well, so the test gives the guard the outdated deadline.
#[test]
fn a_command_that_its_guard_killed_has_lost_its_lease() {
    let store = Store::new();
    let now = jiff::Timestamp::now().strftime("%FT%H:%MZ").to_string();
    for (verb, status) in [
        (&["run", "job"][..], 76),
        (&["fence", "check", "file", "1", "--lease=job"], 76),
        (&["slot", "nightly", "--at", &now, "--attempts=1", "--lost-exit-code=9"], 9),
    ] {
        let mut wrapper = Running::start(store.with_script(verb, &[], "echo $$; exec sleep 100"));
        let (command, guard) = (wrapper.pid_line(), wrapper.guard());
        store.pause(&wrapper);
        fs::write(format!("/proc/{}/fd/0", guard.as_raw_pid()), "until 0\n").unwrap();
        eventually("the guard kills", || !runs(command));
        wrapper.signal(Signal::CONT);
        assert_eq!(wrapper.code(), status, "{verb:?}: {}", wrapper.stderr());
    }
}

mod real_deadline {
    use crate::{
        launch::{Running, Store, eventually, nth_token, output, runs, state, with_tokens},
        streams::full_pipe,
        terminal,
    };
    use rustix::{
        io::Errno,
        process::{Signal, kill_process, test_kill_process_group},
    };

    /// A wrapper with these options survives a stall of 5.5 s.
    const SHORT: [&str; 2] = ["--ttl=10s", "--grace=100ms"];
    /// A command that lasts longer than that ttl.
    const OUTLASTS: &str = "sleep 11";

    #[test]
    fn a_command_whose_lease_was_lost_in_its_stop_is_not_continued() {
        terminal::a_command_whose_lease_was_lost_in_its_stop_is_not_continued(&SHORT);
    }

    /// When the wrapper wakes, it also takes nothing from a later holder.
    #[test]
    fn no_work_is_left_beside_the_next_holder() {
        let store = Store::counting();
        let script = "trap '' TERM; work() { while :; do echo first >> log; sleep 0.2; done; }; work & echo $$; echo $!; work";
        // The guard has a tenth of the ttl to kill before the next grant.
        let mut paused = Running::start(store.run(&["--ttl=30s"], script));
        let group = [paused.pid_line(), paused.pid_line()];
        eventually("they work", || store.lines("log").len() > 2);
        store.pause(&paused);

        let script = "echo second >> log; echo $LEASEHOLD_PREDECESSOR $LEASEHOLD_FENCE";
        let mut next = Running::start(store.run(&[], script));
        eventually("the group dies", || !group.into_iter().any(runs));
        assert_eq!(state(paused.pid()), Some('T'), "the guard has killed it");
        next.expect_line(&with_tokens("expired #2"));
        assert_eq!(next.code(), 0);
        assert_eq!(store.lines("log").last().unwrap(), "second");

        let _holder =
            Running::until(store.run(&[], "echo $LEASEHOLD_FENCE; exec sleep 100"), &with_tokens("#3"));
        paused.signal(Signal::CONT);
        assert_eq!(paused.code(), 76);
        assert_eq!(test_kill_process_group(group[0]), Err(Errno::SRCH), "reaped to the last process");
        let status = store.status();
        assert_eq!((&status["state"], &status["fence"]), (&"held".into(), &nth_token(3).into()));
    }

    #[test]
    fn each_term_of_an_election_has_a_guard() {
        let store = Store::counting();
        // The second term outlasts its first deadline.
        let script = with_tokens(&format!(
            "echo $LEASEHOLD_FENCE; case $LEASEHOLD_FENCE in #1) exit;; #2) {OUTLASTS}; echo $$;; esac; exec sleep 100"
        ));
        let mut running = Running::until(store.elect(&SHORT, &script), &with_tokens("#1"));
        running.expect_line(&with_tokens("#2"));
        let command = running.pid_line();
        store.pause(&running);
        eventually("the second term's command dies", || !runs(command));
        assert_eq!(state(running.pid()), Some('T'));
        running.signal(Signal::CONT);
        running.expect_line(&with_tokens("#3"));
        assert_eq!(state(command), None, "reaped");
        running.stop();
    }

    /// The kernel may kill the guard for lack of memory.
    #[test]
    fn a_replaced_guard_knows_the_deadline() {
        let store = Store::new();
        let mut running = Running::start(store.run(&SHORT, "echo $$; exec sleep 100"));
        let (command, guard) = (running.pid_line(), running.guard());
        kill_process(guard, Signal::KILL).unwrap();
        eventually("there is another guard", || running.guard() != guard);
        assert_eq!(store.status()["state"], "held");
        store.pause(&running);
        eventually("the command ends at the deadline", || !runs(command));
        assert_eq!(state(running.pid()), Some('T'));
        running.signal(Signal::CONT);
        assert_eq!(running.code(), 76);
        assert!(running.stderr().contains("guard of the command was killed"));
    }

    #[test]
    fn a_killed_guard_blocks_nothing() {
        a_guard_that_does_not_listen_blocks_nothing(Signal::KILL);
    }

    #[test]
    fn a_stopped_guard_blocks_nothing() {
        a_guard_that_does_not_listen_blocks_nothing(Signal::STOP);
    }

    #[test]
    fn the_guard_follows_the_renewals_and_they_are_no_events_below_debug() {
        let (store, options) = (Store::new(), [&SHORT[..], &["--log=info", "--events=-"]].concat());
        let (code, _, events) = output(&mut store.run(&options, OUTLASTS));
        assert!(code == 0 && events.contains(r#""event":"released""#), "{code} {events}");
        assert!(!events.contains(r#""event":"renewed""#) && !events.contains("guard"), "{events}");
    }

    // B122
    fn a_guard_that_does_not_listen_blocks_nothing(signal: Signal) {
        let store = Store::new();
        let mut running =
            Running::with_input(store.run(&SHORT, &format!("echo up; read go; {OUTLASTS}; exit 6")));
        running.expect_line("up");
        let guard = running.guard();
        kill_process(guard, signal).unwrap();
        eventually("it does not listen", || !matches!(state(guard), Some('R' | 'S')));
        running.close_stdin();
        assert_eq!(running.code(), 6);
        assert_eq!(store.status()["predecessor"]["fate"], "released");
        if signal == Signal::STOP {
            // The kernel may have continued it already, when its group became an orphan.
            kill_process(guard, Signal::CONT).ok();
        }
        eventually("the guard has ended", || !runs(guard));
    }

    #[test]
    fn a_full_stderr_blocks_nothing() {
        let store = Store::new();
        let (_reader, writer) = full_pipe();
        let mut command = store.run(&[&SHORT[..], &["--log=trace", "--events=-"]].concat(), OUTLASTS);
        assert_eq!(output(command.stderr(writer)).0, 0);
        assert_eq!(store.status()["predecessor"]["fate"], "released");
    }
}
