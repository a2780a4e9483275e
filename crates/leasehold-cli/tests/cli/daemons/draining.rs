//! `elect --drain`.

use super::DAEMON;
use crate::launch::{Running, Store, eventually, exits, nth_token, runs, with_tokens};
use leasehold_testkit::steps::PATIENCE;
use rustix::process::{Pid, Signal};
use std::{fs, os::unix::net::UnixDatagram};

/// Without a drain, this grace would kill the daemon at once.
const DRAINS: [&str; 2] = ["--drain=1h", "--grace=1ms"];
const SUCCESSOR: &str = "echo $LEASEHOLD_PREDECESSOR $LEASEHOLD_PREDECESSOR_WORK $(cat $LEASEHOLD_NOTE_IN)
    exec sleep 100";

fn leader(store: &Store, options: &[&str]) -> (Running, Pid) {
    let leader = Running::start(store.elect(options, DAEMON));
    let daemon = leader.pid_line();
    (leader, daemon)
}

fn successor(store: &Store) -> Running {
    let successor = Running::start(store.elect(&[], SUCCESSOR));
    store.wait_for_candidates(1);
    successor
}

fn flush(store: &Store) {
    fs::write(store.path("flushed"), "").unwrap();
}

#[test]
fn a_stop_waits_for_the_daemon_even_if_its_shell_has_ended() {
    let store = Store::counting();
    fs::write(store.path("daemon"), DAEMON).unwrap();
    let mut leader = Running::start(store.elect(&DRAINS, "sh daemon; true"));
    let daemon = leader.pid_line();
    let successor = successor(&store);
    leader.signal(Signal::TERM);
    leader.expect_line("term");
    assert!(store.status()["fence"] == nth_token(1) && runs(daemon), "I6");
    flush(&store);
    successor.expect_line("handed-off killed state");
    assert_eq!(leader.code(), 0);
    assert!(!leader.stderr().contains("killed"));
}

#[test]
fn a_successor_that_does_not_answer_does_not_delay_the_drain() {
    let store = Store::new();
    let (mut leader, _) = leader(&store, &DRAINS);
    let successor = successor(&store);
    store.pause(&successor);
    leader.signal(Signal::TERM);
    leader.expect_line("term");
    flush(&store);
    assert_eq!(leader.code(), 0);
    successor.signal(Signal::CONT);
    successor.expect_line("released finished state");
}

#[test]
fn a_drain_ends_with_its_time_or_with_a_second_signal() {
    for (drain, second, cause) in [
        ("--drain=100ms", None, "a longer --drain"),
        ("--drain=1h", Some(Signal::TERM), "a second signal"),
        ("--drain=1h", Some(Signal::INT), "a second signal"),
    ] {
        let store = Store::new();
        let (mut leader, daemon) = leader(&store, &[drain, "--grace=100ms"]);
        leader.signal(Signal::INT);
        if let Some(second) = second {
            leader.expect_line("term");
            leader.signal(second);
        }
        assert_eq!((leader.code(), runs(daemon)), (0, false));
        let said = leader.stderr();
        assert!(
            said.contains("the command was killed after a grace of 100ms") && said.contains(cause),
            "{said}"
        );
        assert_eq!(store.status()["predecessor"]["fate"], "released");
    }
}

#[test]
fn the_first_signal_does_not_end_the_drain_of_a_handoff() {
    let store = Store::counting();
    let (mut leader, _) = leader(&store, &[&DRAINS[..], &["--log=info"]].concat());
    let successor = successor(&store);
    let mut handoff = Running::start(store.command("handoff job"));
    leader.expect_line("term");
    leader.signal(Signal::TERM);
    leader.expect_error("draining");
    assert_eq!(store.status()["fence"], nth_token(1));
    flush(&store);
    successor.expect_line("handed-off finished state");
    assert_eq!((handoff.code(), leader.code()), (0, 0));
}

#[test]
fn a_handoff_with_a_limit_cuts_the_drain_short() {
    let store = Store::new();
    let (mut leader, _) = leader(&store, &DRAINS);
    let successor = successor(&store);
    store.ok("handoff job --within=6s");
    successor.expect_line("handed-off killed");
    leader.expect_error("handoff --within");
}

#[test]
fn all_shards_drain_at_once() {
    let store = Store::new();
    // More than a group hands over at a time.
    let shards = 40;
    let script = "trap 'echo term' TERM; trap 'exit 0' USR1; echo $$; while :; do sleep 1 & wait; done";
    let mut leader = Running::start(store.elect(&[&DRAINS[..], &["--shards=40"]].concat(), script));
    let daemons = Vec::from_iter((0..shards).map(|_| leader.pid_line()));
    leader.signal(Signal::TERM);
    (0..shards).for_each(|_| leader.expect_line("term"));
    assert!(daemons.into_iter().all(runs));
    leader.signal(Signal::USR1);
    assert_eq!(leader.code(), 0);
    assert!(!leader.stderr().contains("killed"));
    assert_eq!(
        leader.stdout().lines().filter(|line| *line != "term").count(),
        shards,
        "none has started again"
    );
}

#[test]
fn a_shard_drains_before_it_moves() {
    let store = Store::new();
    let group = ["--shards=2", "--settle=1ms"];
    // The daemon of the shard that stays must not end with the other.
    let script = DAEMON.replace("echo term", "echo term; asked=1").replace("until", "until [ $asked ] &&");
    let leader = Running::start(store.elect(&[group, DRAINS].concat(), &script));
    let daemons = [leader.pid_line(), leader.pid_line()];
    let successor = Running::start(store.elect(&group, SUCCESSOR));
    leader.expect_line("term");
    assert!(daemons.into_iter().all(runs));
    flush(&store);
    successor.expect_line("handed-off finished state");
}

#[test]
fn a_forced_release_or_a_killed_wrapper_ends_a_drain_at_once() {
    for is_forced in [true, false] {
        let store = Store::new();
        let (mut leader, daemon) = leader(&store, &DRAINS);
        leader.signal(Signal::TERM);
        leader.expect_line("term");
        if is_forced {
            store.ok("release job --force --reason=test");
            leader.expect_error("the command was killed, because the lease was lost");
            assert_eq!(leader.code(), 76);
        } else {
            leader.signal(Signal::KILL);
        }
        eventually("the daemon ends (I4)", || !runs(daemon));
    }
}

#[test]
fn systemd_is_asked_for_the_time_of_a_drain() {
    for verb in [&["elect", "job"][..], &["cron", "job", "--every=1s"]] {
        let store = Store::new();
        let systemd = UnixDatagram::bind(store.path("notify")).unwrap();
        systemd.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut command = store.with_script(verb, &["--drain=2h"], DAEMON);
        command.env("NOTIFY_SOCKET", store.path("notify"));
        let running = Running::start(command);
        running.pid_line();
        running.signal(Signal::TERM);
        let mut told = std::iter::repeat_with(|| {
            let mut message = [0; 200];
            let length = systemd.recv(&mut message).unwrap();
            String::from_utf8(message[..length].to_vec()).unwrap()
        });
        let micros =
            told.find_map(|state| state.trim().strip_prefix("EXTEND_TIMEOUT_USEC=")?.parse::<u64>().ok());
        let seconds = micros.unwrap() / 1_000_000;
        assert!((7202..7260).contains(&seconds), "{verb:?}: {seconds}");
    }
}

#[test]
fn a_drain_that_no_handoff_could_hold_is_refused() {
    exits(&mut Store::new().elect(&["--drain=13h"], "echo ran"), 64, "the maximum is 12 h");
}

#[test]
fn extended_a_handoff_waits_for_a_drain_beyond_its_own_default() {
    let store = Store::counting();
    // The default of `handoff` and the limits of its later steps are 46 s.
    let script = "trap 'sleep 50; exit 0' TERM; echo up; while :; do sleep 1 & wait; done";
    let _leader = Running::until(store.elect(&[&DRAINS[..], &["--ttl=10s"]].concat(), script), "up");
    let successor = successor(&store);
    let told = store.ok("handoff job");
    assert!(told.contains(&with_tokens("leads under fence #2")), "{told}");
    successor.expect_line("handed-off finished");
}

mod real_deadline {
    use super::*;
    use crate::launch::RENEWALS;

    /// The last call comes 3 s before the end of trust, and 2.7 s after a renewal was due.
    const TIMING: [&str; 3] = ["--ttl=10s", "--grace=3s", "--drain=1h"];

    #[test]
    fn a_drain_outlasts_the_ttl_and_ends_in_time_when_renewals_fail() {
        let store = Store::new();
        let (mut leader, daemon) = leader(&store, &[&TIMING[..], &RENEWALS].concat());
        leader.signal(Signal::TERM);
        leader.expect_line("term");
        (0..4).for_each(|_| leader.expect_renewal());
        assert!(runs(daemon));
        let _locked = store.lock();
        leader.expect_line("term");
        leader.expect_error("the command was killed");
        eventually("the daemon ends (I4)", || !runs(daemon));
        // The store does not get the rest of the hour.
        leader.wait();
    }

    #[test]
    fn the_guard_ends_the_drain_of_a_frozen_wrapper() {
        let store = Store::new();
        let (mut leader, daemon) = leader(&store, &TIMING);
        leader.signal(Signal::TERM);
        leader.expect_line("term");
        store.pause(&leader);
        eventually("the daemon ends (I4)", || !runs(daemon));
        leader.signal(Signal::CONT);
        leader.expect_error("the command was killed");
        assert_eq!(leader.code(), 76);
    }
}
