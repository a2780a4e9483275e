//! A command's descendants in other process groups end with it, before the lease is free (I6).

use crate::{
    launch::{Running, Store, eventually, line, output, runs, state},
    pty::Pty,
};
use leasehold_testkit::steps::blocking_poll;
use rustix::process::{Pid, Signal, kill_process};
use std::{fs, os::unix::fs::PermissionsExt};

/// Writes its process id to the file `$1`, and notes each TERM in `$1.term` without ending.
const STUBBORN: &str = "trap 'echo >> $1.term' TERM; echo $$ > $1; while test -e $1; do sleep 1 & wait; done";

/// The lines that run a command under the lease `job`. The crontab's command is in its file.
const VERBS: [&str; 4] = ["run job", "elect job", "cron job --every=1s", "crontab crontab"];

fn store() -> Store {
    leasehold_testkit::needs::linux();
    let store = Store::new();
    fs::write(store.path("stubborn"), STUBBORN).unwrap();
    store
}

/// A script that leaves an orphan in a group of its own, with no variable that would tell whose it is.
fn orphan(name: &str) -> String {
    format!("(env -i timeout 100 sh stubborn {name} &)")
}

/// A script with an orphan and a child, each under `timeout`. It does nothing in later terms.
fn two_strays() -> String {
    format!("mkdir once || exec sleep 100; {}; timeout 100 sh stubborn child; true", orphan("orphan"))
}

fn start(store: &Store, verb: &str, options: &str, script: &str) -> Running {
    if verb.starts_with("crontab") {
        let crontab = format!("CRON_TZ=UTC\n# leasehold: job --ttl=3m {options}\n* * * * * * * {script}\n");
        return store.host_with(&crontab, &[]);
    }
    let words = Vec::from_iter(verb.split(' ').chain(options.split_whitespace()));
    Running::start(store.with_script(&words, &[], script))
}

#[track_caller]
fn wait_for_pid(store: &Store, name: &str) -> Pid {
    blocking_poll(name, || Pid::from_raw(store.lines(name).first()?.parse().ok()?))
}

fn wait_for_two_strays(store: &Store) -> [Pid; 2] {
    [wait_for_pid(store, "orphan"), wait_for_pid(store, "child")]
}

#[test]
fn at_a_stop_they_get_term_and_the_lease_is_held_until_they_have_ended() {
    for verb in VERBS {
        let store = store();
        let mut running = start(&store, verb, "--grace=30s", &two_strays());
        let strays = wait_for_two_strays(&store);
        running.signal(Signal::TERM);
        eventually(verb, || store.path("orphan.term").exists() && store.path("child.term").exists());
        for stray in strays {
            assert_eq!(output(&mut store.run(&["--try"], "true")).0, 75, "{verb}");
            kill_process(stray, Signal::KILL).unwrap();
        }
        running.wait();
        assert_eq!(output(&mut store.run(&["--try"], "true")).0, 0, "{verb}");
    }
}

#[test]
fn at_a_normal_end_they_are_killed_before_the_next_holder_begins() {
    for verb in VERBS {
        let store = store();
        let script =
            format!("mkdir once || exit 0; {}; until test -e end; do sleep 0.05; done", orphan("orphan"));
        let _running = start(&store, verb, "--grace=100ms", &script);
        let stray = wait_for_pid(&store, "orphan");
        let next = Running::start(store.run(&["--replica=next"], "echo next; exec sleep 100"));
        eventually("it is in line", || store.ok("status job --json").contains(r#""replica":"next""#));
        fs::write(store.path("end"), "").unwrap();
        next.expect_line("next");
        assert!(!runs(stray), "{verb}");
    }
}

#[test]
fn at_a_lost_lease_they_are_killed() {
    for verb in VERBS {
        let store = store();
        let _running = start(&store, verb, "--grace=30s", &two_strays());
        let strays = wait_for_two_strays(&store);
        store.ok("release job --force --reason=test");
        eventually(verb, || !strays.into_iter().any(runs));
    }
}

#[test]
fn they_die_with_a_holder_that_is_killed() {
    for verb in VERBS.into_iter().chain(["elect job --shards=1", "fence check door $TOKEN --lease=job"]) {
        let store = store();
        let token = store.ok("run job -- printenv LEASEHOLD_FENCE");
        let running = start(&store, &verb.replace("$TOKEN", token.trim()), "", &two_strays());
        let strays = wait_for_two_strays(&store);
        running.signal(Signal::KILL);
        eventually(verb, || !strays.into_iter().any(runs));
    }
}

#[test]
fn they_die_at_the_deadline_of_a_holder_that_is_paused() {
    let store = store();
    let running = start(&store, "run job", "", &two_strays());
    let strays = wait_for_two_strays(&store);
    let guard = running.guard();
    store.pause(&running);
    // This stands for the passing of the deadline.
    fs::write(format!("/proc/{}/fd/0", guard.as_raw_pid()), "until 0\n").unwrap();
    eventually("the guard kills them", || !strays.into_iter().any(runs));
    assert_eq!(state(running.pid()), Some('T'));
}

/// At a terminal, the jobs share one session.
#[test]
fn the_end_of_one_job_of_a_crontab_leaves_the_orphans_of_another_alone() {
    for has_terminal in [false, true] {
        let store = store();
        let job = |name: &str| {
            let script = format!("mkdir {name}.once || exit 0; {}; exec sleep 100", orphan(name));
            format!("# leasehold: {name} --ttl=3m --grace=100ms\n* * * * * * * {script}\n")
        };
        fs::write(store.path("crontab"), format!("CRON_TZ=UTC\n{}{}", job("a"), job("b"))).unwrap();
        let host = store.command("crontab crontab");
        let _terminal = has_terminal.then(|| Pty::start(&host));
        let _daemon = (!has_terminal).then(|| Running::start(host));
        let [a, b] = ["a", "b"].map(|name| wait_for_pid(&store, name));
        store.ok("release a --force --reason=test");
        eventually("the orphan of the first ends", || !runs(a));
        store.ok("run a -- true");
        assert!(runs(b) && !store.path("b.term").exists());
        store.ok("release b --force --reason=test");
        eventually("that of the second ends", || !runs(b));
    }
}

/// Such a job has a session of its own, which the guard must know too.
#[test]
#[ignore = "needs root"]
fn those_of_another_users_job_end_at_a_stop_and_with_a_killed_holder() {
    leasehold_testkit::needs::root();
    for signal in [Signal::TERM, Signal::KILL] {
        let (store, work) = (store(), store());
        fs::set_permissions(work.path(""), fs::Permissions::from_mode(0o777)).unwrap();
        fs::set_permissions(work.path("stubborn"), fs::Permissions::from_mode(0o644)).unwrap();
        let crontab = format!(
            "CRON_TZ=UTC\nHOME={}\n# leasehold: job --ttl=3m --grace=100ms\n@every 1s nobody {}\n",
            work.path("").display(),
            two_strays()
        );
        let mut host = store.host_with(&crontab, &["--system"]);
        let strays = wait_for_two_strays(&work);
        host.signal(signal);
        host.wait();
        assert!(signal == Signal::KILL || !strays.into_iter().any(runs));
        eventually("they end", || !strays.into_iter().any(runs));
    }
}

#[test]
fn those_of_a_health_check_end_with_it_and_those_of_the_daemon_stay() {
    let store = store();
    let check = format!(
        "--health-cmd=if mkdir first; then {}; until test -s left; do sleep 0.05; done; \
         else timeout 100 sh stubborn hung; fi",
        orphan("left")
    );
    let options = [&*check, "--health-interval=10ms", "--health-timeout=1h"];
    let running = Running::start(store.elect(&options, &format!("{}; exec sleep 100", orphan("daemon"))));
    let [daemon, left, hung] = ["daemon", "left", "hung"].map(|name| wait_for_pid(&store, name));
    assert!(!runs(left) && runs(daemon));
    running.signal(Signal::KILL);
    eventually("the check that hangs dies too", || !runs(hung) && !runs(daemon));
}

#[test]
fn those_of_a_fence_check_end_before_it() {
    let store = store();
    let token = store.ok("run job -- printenv LEASEHOLD_FENCE");
    let script = format!("{}; until test -s orphan; do sleep 0.05; done", orphan("orphan"));
    let mut check = start(&store, &format!("fence check door {} --lease=job", token.trim()), "", &script);
    assert_eq!(check.code(), 0);
    assert!(!runs(wait_for_pid(&store, "orphan")));
}

/// The inner program dies with the outer one, and only its guard knows the orphan.
#[test]
fn those_of_a_nested_holder_end_with_the_outer_one() {
    for is_killed in [true, false] {
        let store = store();
        let inner = line(&store.with_script(&["run", "inner"], &[], &two_strays()));
        let mut outer = Running::start(store.run(&[], &format!("exec {inner}")));
        let strays = wait_for_two_strays(&store);
        if is_killed {
            outer.signal(Signal::KILL);
        } else {
            store.ok("release job --force --reason=test");
        }
        outer.wait();
        eventually("they end", || !strays.into_iter().any(runs));
    }
}

/// No search of the family has ended before these kills, so the stray is lost if its parent dies first.
#[test]
fn one_that_has_lost_its_mark_is_killed_after_a_short_grace_at_a_lost_lease_and_at_the_deadline() {
    let script = "env -i prlimit --locks=1000: timeout 100 sh stubborn reset; true";
    for end in ["stop", "loss", "deadline"] {
        let store = store();
        let running = start(&store, "elect job", "--grace=1ms", script);
        let stray = wait_for_pid(&store, "reset");
        match end {
            "stop" => running.signal(Signal::TERM),
            "loss" => drop(store.ok("release job --force --reason=test")),
            _ => {
                let guard = running.guard();
                store.pause(&running);
                fs::write(format!("/proc/{}/fd/0", guard.as_raw_pid()), "until 0\n").unwrap();
            }
        }
        eventually(end, || !runs(stray));
    }
}

#[test]
fn one_that_has_lost_its_mark_is_found_by_its_parent_and_one_that_left_the_session_stays() {
    let store = store();
    let script =
        "setsid sh stubborn daemon & env -i prlimit --locks=1000: timeout 100 sh stubborn reset; true";
    let mut running = start(&store, "elect job", "--grace=100ms", script);
    let [daemon, reset] = ["daemon", "reset"].map(|name| wait_for_pid(&store, name));
    running.stop();
    assert!(!runs(reset) && runs(daemon) && !store.path("daemon.term").exists());
    kill_process(daemon, Signal::KILL).unwrap();
}

/// `runuser` resets the limits in this way.
#[test]
fn an_orphan_that_has_reset_its_limits_dies_with_a_holder_that_is_killed() {
    let store = store();
    let script = "(prlimit --locks=1000: timeout 100 sh stubborn reset &); exec sleep 100";
    let running = start(&store, "run job", "", script);
    let stray = wait_for_pid(&store, "reset");
    running.signal(Signal::KILL);
    eventually("it dies", || !runs(stray));
}

/// HUP would end the workers that a supervisor keeps in other groups.
#[test]
fn a_signal_to_reload_goes_only_to_the_group() {
    let store = store();
    let script = format!("{}; trap 'echo hup' HUP; echo up; while :; do sleep 0.05; done", orphan("orphan"));
    let running = start(&store, "elect job", "", &script);
    running.expect_line("up");
    let stray = wait_for_pid(&store, "orphan");
    for _ in 0..2 {
        running.signal(Signal::HUP);
        running.expect_line("hup");
    }
    assert!(runs(stray));
}
