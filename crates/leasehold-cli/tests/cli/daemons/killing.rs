//! Each verb says when it has killed a command, and what would have given it more time.

use super::DAEMON;
use crate::launch::{Running, Store, output};
use rustix::process::Signal;
use std::fs;

#[test]
fn a_stop_that_ends_in_kill_names_the_option_of_its_verb() {
    for (verb, option) in [
        ("elect job", "--drain"),
        ("elect job --shards=1", "--drain"),
        ("cron job --every=1s", "--drain"),
        ("crontab crontab", "--drain"),
        ("slot job --at=2026-03-01T02:00Z", "--grace"),
    ] {
        let store = Store::new();
        let words = Vec::from_iter(verb.split(' '));
        let mut running = Running::start(if words[0] == "crontab" {
            fs::write(store.path("daemon"), DAEMON).unwrap();
            let crontab = "# leasehold: job --ttl=3m --grace=50ms\n* * * * * * * exec sh daemon\n";
            fs::write(store.path("crontab"), crontab).unwrap();
            store.leasehold(words)
        } else {
            store.with_script(&words, &["--grace=50ms"], DAEMON)
        });
        running.pid_line();
        running.signal(Signal::TERM);
        running.expect_error(&format!("killed after a grace of 50ms; a longer {option} gives it more time"));
    }
}

#[test]
fn an_unhealthy_command_gets_only_its_grace() {
    let store = Store::new();
    let options = ["--drain=1h", "--grace=50ms", "--health-cmd=[ ! -e sick ]", "--health-interval=10ms"];
    let mut running = Running::start(store.elect(&options, DAEMON));
    running.pid_line();
    fs::write(store.path("sick"), "").unwrap();
    running.expect_error("the command was killed after a grace of 50ms; a longer --grace");
}

#[test]
fn a_repeated_int_is_named() {
    let store = Store::new();
    let script = "trap 'echo int' INT; echo up; while :; do sleep 0.05; done";
    for verb in [&["run", "job"][..], &["fence", "check", "file", "1", "--lease=job"]] {
        let mut running = Running::until(store.with_script(verb, &[], script), "up");
        running.signal(Signal::INT);
        running.expect_line("int");
        running.signal(Signal::INT);
        running.expect_error("the command was killed, because INT was repeated");
    }
}

#[test]
fn background_processes_of_a_command_a_check_and_a_hook_are_named() {
    let store = Store::new();
    let (status, _, said) = output(&mut store.run(&["--grace=50ms"], "trap '' TERM; sleep 100 &"));
    assert!(status == 0 && said.contains("processes that the command has started were killed"), "{said}");

    let check = ["--health-cmd=sleep 100 & echo >>checks", "--health-interval=10ms"];
    let script = "touch checks; until [ $(wc -l <checks) -ge 3 ]; do sleep 0.02; done";
    let (_, _, said) = output(&mut store.run(&check, script));
    assert_eq!(said.matches("the health command left processes").count(), 1, "{said}");

    let slot = ["slot", "nightly", "--at=2026-03-01T02:00Z"];
    let (_, _, said) =
        output(&mut store.with_script(&slot, &["--attempts=1", "--on-failure=sleep 100 &"], "false"));
    assert!(said.contains("the --on-failure command ended with status 0, and left processes"), "{said}");
}
