//! Hosts whose commands, times or variables differ: a stale one, a rollback, and a second crontab.

use crate::launch::{Running, Store, eventually, json_lines, runs};
use leasehold_testkit::steps::blocking_poll;
use rustix::process::Signal;
use std::{collections::BTreeSet, fs};

const LOADED: &str = "the crontab is loaded";
const SECRET: &str = "canary-password";

/// Returns a crontab with the job `job`, which notes its slot and `word`.
fn named(every: &str, word: &str) -> String {
    format!("# leasehold: job --ttl 3m\n@every {every} echo $LEASEHOLD_SLOT {word} >> runs\n")
}

/// Returns a crontab whose job notes its slot and the variable `DB`. `name` may be empty.
fn with_variable(name: &str, value: &str) -> String {
    format!(
        "PASSWORD={SECRET}\nDB={value}\n# leasehold: {name} --ttl 3m\n@every 1s echo $LEASEHOLD_SLOT $DB >> runs\n"
    )
}

/// Starts a host with a file of its own. It drains, so that a stop repeats no run.
fn start(store: &Store, file: &str, text: &str, options: &[&str]) -> Running {
    fs::write(store.path(file), text).unwrap();
    restart(store, file, options)
}

fn restart(store: &Store, file: &str, options: &[&str]) -> Running {
    Running::start(store.leasehold([&["crontab", file, "--drain=1m", "--log=info"], options].concat()))
}

fn reload(store: &Store, host: &Running, file: &str, text: &str) {
    fs::write(store.path(file), text).unwrap();
    host.signal(Signal::HUP);
}

fn count(store: &Store, word: &str) -> usize {
    store.lines("runs").iter().filter(|run| run.ends_with(word)).count()
}

#[track_caller]
fn wait_for_runs(store: &Store, word: &str, more: usize) {
    let before = count(store, word);
    eventually(&format!("`{word}` runs"), || count(store, word) >= before + more);
}

#[track_caller]
fn assert_no_slot_ran_twice(store: &Store) {
    let runs = store.lines("runs");
    let slots: BTreeSet<_> = runs.iter().map(|run| run.split(' ').next()).collect();
    assert_eq!(slots.len(), runs.len(), "I12: {runs:?}");
}

/// Deploys `new` in place of `old`, and then starts a host with `old`. `start` gets the word of the command.
fn a_stale_host_runs_nothing(store: &Store, start: impl Fn(&str) -> Running) {
    let mut host = start("old");
    wait_for_runs(store, "old", 1);
    host.stop();
    let _updated = start("new");
    wait_for_runs(store, "new", 2);

    let before = count(store, "old");
    let mut stale = start("old");
    stale.expect_error("stands by");
    wait_for_runs(store, "new", 3);
    stale.stop();
    assert_eq!(count(store, "old"), before);
}

#[test]
fn a_stale_crontab_brings_back_neither_its_times_nor_its_command() {
    let store = Store::new();
    let every = |word: &str| if word == "old" { "2s" } else { "1s" };
    a_stale_host_runs_nothing(&store, |word| start(&store, word, &named(every(word), word), &[]));
    assert_eq!(store.schedule()["due"], "every 1s");
}

#[test]
fn a_stale_crontab_does_not_run_its_command_at_the_same_times() {
    let store = Store::new();
    a_stale_host_runs_nothing(&store, |word| start(&store, word, &named("1s", word), &[]));
}

#[test]
fn a_stale_cron_does_not_run_its_command() {
    let store = Store::new();
    a_stale_host_runs_nothing(&store, |word| {
        Running::start(store.cron(&["--drain=1m"], &format!("echo $LEASEHOLD_SLOT {word} >> runs")))
    });
}

#[test]
fn a_stale_crontab_does_not_bring_back_a_line_that_was_changed_until_it_is_reloaded() {
    let store = Store::new();
    let unnamed = |word| format!("# leasehold: --ttl 3m\n@every 1s echo $LEASEHOLD_SLOT {word} >> runs\n");
    let mut stale = start(&store, "stale", &unnamed("old"), &[]);
    wait_for_runs(&store, "old", 1);
    stale.stop();
    let host = start(&store, "a", &unnamed("old"), &[]);
    wait_for_runs(&store, "old", 2);
    reload(&store, &host, "a", &unnamed("new"));
    eventually("the old line is retired", || {
        json_lines(&store.ok("schedule list --json")).iter().any(|job| job["state"] == "retired")
    });
    wait_for_runs(&store, "new", 2);

    let before = count(&store, "old");
    let mut stale = restart(&store, "stale", &[]);
    stale.expect_error("reload it to bring the job back");
    stale.expect_error(LOADED);
    wait_for_runs(&store, "new", 3);
    assert_eq!(count(&store, "old"), before);
    stale.signal(Signal::HUP);
    wait_for_runs(&store, "old", 1);
}

#[test]
fn a_job_that_moves_to_another_crontab_runs_there() {
    let store = Store::new();
    fs::write(store.path("b"), named("1s", "moved")).unwrap();
    let host = start(&store, "a", &named("1s", "moved"), &[]);
    wait_for_runs(&store, "moved", 2);
    reload(&store, &host, "a", "");
    eventually("the job is retired", || {
        json_lines(&store.ok("schedule list --json")).iter().any(|job| job["state"] == "retired")
    });

    let _next = restart(&store, "b", &[]);
    wait_for_runs(&store, "moved", 2);
    assert_no_slot_ran_twice(&store);
}

#[test]
fn a_crontab_is_rolled_back_host_by_host() {
    let store = Store::new();
    let mut hosts = ["a", "b"].map(|file| start(&store, file, &named("1s", "good"), &[]));
    hosts.iter_mut().for_each(|host| host.expect_error(LOADED));
    wait_for_runs(&store, "good", 1);
    for word in ["bad", "good"] {
        reload(&store, &hosts[0], "a", &named("1s", word));
        hosts[0].expect_error(LOADED);
        hosts[1].stop();
        hosts[1] = start(&store, "b", &named("1s", word), &[]);
        hosts[1].expect_error(LOADED);
        wait_for_runs(&store, word, 3);
    }
    let before = count(&store, "bad");
    wait_for_runs(&store, "good", 3);
    assert_eq!(count(&store, "bad"), before);
    assert_no_slot_ran_twice(&store);
}

#[test]
fn a_higher_revision_rolls_back_beside_a_newer_host() {
    let store = Store::new();
    let mut host = start(&store, "a", &named("1s", "good"), &[]);
    wait_for_runs(&store, "good", 1);
    let mut canary = start(&store, "b", &named("1s", "bad"), &[]);
    wait_for_runs(&store, "bad", 1);
    host.stop();
    let _rolled_back = restart(&store, "a", &["--defaults=--revision 1"]);
    canary.expect_error("stands by");
    wait_for_runs(&store, "good", 2);
}

#[test]
fn a_second_crontab_with_other_variables_is_refused_and_runs_with_a_prefix() {
    for name in ["", "job"] {
        let store = Store::new();
        let _north = start(&store, "north", &with_variable(name, "north"), &[]);
        wait_for_runs(&store, "north", 1);
        // A refusal must leave nothing behind that lets the next start pass.
        for _ in 0..2 {
            let mut south = start(&store, "south", &with_variable(name, "south"), &[]);
            eventually("it has decided", || !runs(south.pid()) || count(&store, "south") > 0);
            assert_eq!(count(&store, "south"), 0);
            assert_eq!(south.code(), 64);
            for way_out in ["south:4: ", "--prefix", "# leasehold: NAME", "--revision 1"] {
                assert!(south.stderr().contains(way_out), "{}", south.stderr());
            }
        }
        let _south = restart(&store, "south", &["--prefix=south/"]);
        wait_for_runs(&store, "south", 2);
        wait_for_runs(&store, "north", 2);
    }
}

#[test]
fn of_two_crontabs_with_other_variables_that_start_together_one_is_refused() {
    let store = Store::new();
    store.ok("run job -- true");
    let hosts = ["north", "south"].map(|file| start(&store, file, &with_variable("", file), &[]));
    let refused = blocking_poll("one is refused", || hosts.iter().find(|host| !runs(host.pid())));
    assert!(refused.stderr().contains("other variables"), "{}", refused.stderr());
}

#[test]
fn a_reload_that_adds_the_line_of_another_crontab_is_refused() {
    let store = Store::new();
    let _north = start(&store, "north", &with_variable("", "north"), &[]);
    wait_for_runs(&store, "north", 1);
    let mut south = start(&store, "south", "@daily true", &[]);
    south.expect_error(LOADED);
    reload(&store, &south, "south", &with_variable("", "south"));
    south.expect_error("other variables");
    south.expect_error("not reloaded");
}

#[test]
fn a_deploy_that_changes_a_variable_keeps_the_job_and_runs_no_slot_twice() {
    let store = Store::new();
    let text = |value| with_variable("", value);
    let mut hosts = ["a", "b"].map(|file| start(&store, file, &text("first"), &[]));
    hosts.iter_mut().for_each(|host| host.expect_error(LOADED));
    wait_for_runs(&store, "first", 2);
    let names = || super::operating::column(&store.ok("schedule list --json"), "schedule");
    let [name] = &names()[..] else { panic!("{:?}", names()) };

    // By a restart, with an added host.
    hosts[0].stop();
    hosts[0] = start(&store, "a", &text("second"), &[]);
    wait_for_runs(&store, "second", 1);
    let history = store.ok(&format!("schedule history {} --json", name.as_str().unwrap()));
    let last_before = store.lines("runs").into_iter().rfind(|run| run.ends_with("first")).unwrap();
    // After a stall, ten later runs may have pushed that one out.
    assert!(
        history.contains(last_before.trim_end_matches(" first")) || history.lines().count() >= 10,
        "{history}"
    );
    let mut added = start(&store, "c", &text("second"), &[]);
    added.expect_error(LOADED);
    added.stop();
    // By a reload.
    reload(&store, &hosts[1], "b", &text("third"));
    wait_for_runs(&store, "third", 2);
    // On a new host, as in a new container.
    let _replacement = start(&store, "d", &text("fourth"), &["--defaults=--revision 1"]);
    wait_for_runs(&store, "fourth", 2);

    assert_eq!(names(), std::slice::from_ref(name));
    assert_no_slot_ran_twice(&store);
    for file in ["leases.db", "leases.db-wal"] {
        let bytes = fs::read(store.path(file)).unwrap_or_default();
        assert!(!String::from_utf8_lossy(&bytes).contains(SECRET), "{file}");
    }
}

/// The second could not know that the first had not stopped for good.
#[test]
fn a_crontab_that_returns_beside_one_with_other_variables_is_refused() {
    let store = Store::new();
    let mut north = start(&store, "north", &with_variable("", "north"), &[]);
    wait_for_runs(&store, "north", 1);
    north.stop();
    let _south = start(&store, "south", &with_variable("", "south"), &[]);
    wait_for_runs(&store, "south", 1);

    let mut north = restart(&store, "north", &[]);
    north.expect_error("other variables");
    assert_eq!(north.code(), 64);
}

#[test]
fn a_new_host_may_change_a_variable_once_the_others_have_stopped() {
    let store = Store::new();
    let mut host = start(&store, "a", &with_variable("", "first"), &[]);
    wait_for_runs(&store, "first", 1);
    host.stop();
    let _next = start(&store, "b", &with_variable("", "second"), &[]);
    wait_for_runs(&store, "second", 1);
}
