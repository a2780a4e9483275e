//! A command that ends by itself with a failure runs once, unless the user asks for more.

use super::TWO_O_CLOCK;
use crate::launch::{Running, Store, eventually, output};
use rustix::process::Signal;

const FAILS: &str = "echo $LEASEHOLD_ATTEMPT >> attempts; grep -q ERROR /dev/null";

fn assert_each_slot_fails_once(store: &Store) {
    eventually("the command has run three times", || store.lines("attempts").len() >= 3);
    assert_eq!(store.lines("attempts")[..3], ["1"; 3]);
    assert!(store.history("outcome").contains(&"failed".into()));
}

#[test]
fn a_line_of_a_crontab_that_fails_is_not_repeated() {
    let store = Store::new();
    let text = format!("# leasehold: job --ttl 3m --on-failure 'echo told'\n@every 1s {FAILS}");
    let host = store.host_with(&text, &[]);
    assert_each_slot_fails_once(&store);
    host.expect_line("told");
}

#[test]
fn a_command_of_cron_that_fails_is_not_repeated() {
    let store = Store::new();
    let _host = Running::start(store.cron(&[], FAILS));
    assert_each_slot_fails_once(&store);
}

#[test]
fn a_slot_that_fails_is_repeated_on_no_host() {
    let store = Store::new();
    for code in [1, 0] {
        assert_eq!(output(&mut store.slot(TWO_O_CLOCK, &[], FAILS)).0, code);
    }
    assert_eq!(store.lines("attempts"), ["1"]);
}

#[test]
fn each_option_for_attempts_repeats_a_failure() {
    for option in ["--attempts=2", "--retry-pause=1s", "--promise=at-least-once"] {
        let store = Store::new();
        assert_eq!(
            output(&mut store.slot(TWO_O_CLOCK, &[option], "test $LEASEHOLD_ATTEMPT = 2")).0,
            0,
            "{option}"
        );
    }
}

/// By default, systemd stops a service by signalling all of its processes.
#[test]
fn a_command_that_is_cut_short_by_a_signal_from_elsewhere_is_repeated() {
    for end in ["kill -TERM $$", "kill -KILL $$", "exit 143"] {
        let store = Store::new();
        let script = format!("test $LEASEHOLD_ATTEMPT = 2 || {end}");
        assert_eq!(output(&mut store.slot(TWO_O_CLOCK, &[], &script)).0, 0, "{end}");
    }
}

#[test]
fn the_run_of_a_host_that_crashes_is_repeated() {
    let store = Store::new();
    let script = "echo $LEASEHOLD_SLOT $LEASEHOLD_ATTEMPT; exec sleep 1000";
    let mut crashing = Running::start(store.cron(&[], script));
    let first = crashing.line();
    crashing.signal(Signal::KILL);
    crashing.wait();
    store.expire();
    Running::start(store.cron(&[], script)).expect_line(&first.replace(" 1", " 2"));
}
