//! `schedule`, and what else an operator does to a schedule.

use super::TWO_O_CLOCK;
use crate::{
    launch::{JOB, Running, Store, eventually, exits, in_shell, leasehold, output},
    pty::Pty,
};
use leasehold_core::schedule::{Definition, Ledger, Missed, Overlap, Promise, Timetable, WriteLedger};
use rustix::process::Signal;
use serde_json::Value;
use std::fs;

const NIGHTLY: &str = "0 2 * * *";

pub(super) fn column(lines: &str, field: &str) -> Vec<Value> {
    lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()[field].clone()).collect()
}

/// A store with a nightly schedule whose hosts were last there at that time.
pub(super) fn left_at(time: &str) -> Store {
    let store = Store::new();
    add(&store, JOB, NIGHTLY, time);
    store
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn add(store: &Store, name: &str, expression: &str, time: &str) {
    let definition = Definition {
        revision: 0,
        timetable: Timetable::cron(expression, "UTC").unwrap(),
        promise: Promise::AtMostOnce,
        missed: Missed::Skip,
        overlap: Overlap::Skip,
        pause_after: None,
    };
    let (name, ledger) = (name.try_into().unwrap(), Ledger::new(definition, time.parse().unwrap()));
    let written = leasehold::connect(&store.url()).await.unwrap().write_ledger(&name, None, &ledger).await;
    assert!(matches!(written, WriteLedger::Written(_)));
}

#[test]
fn the_next_slots_of_an_expression_have_weekdays_and_need_no_store() {
    let mut next = leasehold();
    next.args(["schedule", "next", "0 0 12 ? * 2-6", "--tz=Europe/Berlin", "--store="]);
    let (code, stdout, stderr) = output(next.args(["-n2", "--after=2026-03-28T00:00Z"]));
    let slots = "2026-03-28T11:00:00Z  Sat 2026-03-28 12:00:00 +01:00\n\
                 2026-03-31T10:00:00Z  Tue 2026-03-31 12:00:00 +02:00\n";
    assert_eq!((code, &*stdout, stderr.contains("Quartz")), (0, slots, true), "{stderr}");
}

#[test]
fn the_runbooks_commands_make_up_for_missed_slots() {
    let store = left_at("2026-03-01T00:00Z");
    assert_eq!(store.schedule()["overdue"], "2026-03-01T02:00:00Z");
    let runbook = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/runbook.md")).unwrap();
    let mut printed = String::new();
    for line in runbook.lines().filter(|line| line.starts_with("leasehold schedule ")) {
        let line = line.replace("NAME", JOB).replace("CMD", "printenv LEASEHOLD_SLOT_SINCE");
        let (code, stdout, stderr) = output(&mut store.leasehold(line.split(' ').skip(1)));
        assert_eq!(code, 0, "{line}: {stderr}");
        printed += &stdout;
    }
    assert!(
        printed.starts_with("2026-02-28T02:00:00Z\n2026-03-01T02:00:00Z\n2026-03-02T02:00:00Z\nSLOT"),
        "{printed}"
    );
    assert_eq!(printed.matches("done").count(), 3, "{printed}");
    assert!(store.schedule().is_null(), "it is removed at the end");
}

#[test]
fn a_run_by_hand_exits_as_its_command_and_the_history_says_why() {
    let store = left_at("2026-03-01T00:00Z");
    let script = "set -u; printf $LEASEHOLD_SLOT; exit 3";
    let run = |options: &[&str]| store.with_script(&["schedule", "run", JOB], options, script);
    let (code, stdout, _) = output(&mut run(&["--json"]));
    assert_eq!((code, column(&stdout, "outcome")), (3, vec!["failed".into()]));
    for (at, says) in [("2026-03-01T03:00Z", "is 2026-03-02T02:00:00Z"), ("2999-01-01T02:00Z", "future")] {
        exits(&mut run(&["--at", at]), 64, says);
    }
    assert_eq!(store.history("why"), ["the command ended with status 3"]);
}

#[test]
fn a_ledger_from_the_future_is_shown_and_its_removal_frees_the_name() {
    let store = left_at("2999-01-01T00:00Z");
    assert_eq!(store.schedule()["ahead"], true);
    let next = output(&mut store.command("schedule next job -n1 --json")).1;
    assert_eq!(column(&next, "slot"), ["2999-01-01T02:00:00Z"]);
    for code in [0, 64] {
        assert_eq!(output(&mut store.leasehold(["schedule", "remove", JOB])).0, code);
    }
    assert_eq!(output(&mut store.slot(TWO_O_CLOCK, &[], "echo ran")).1, "ran\n");
}

#[test]
fn a_job_that_finishes_in_a_drain_or_in_its_grace_is_done() {
    for (option, script) in [
        ("--drain=1h", "echo ready; cat"),
        ("--grace=30s", "trap 'cat; exit 0' TERM; echo ready; while :; do sleep 0.02; done"),
    ] {
        let store = Store::new();
        let mut host = Running::with_input(store.cron(&["--ttl=2m", option, "--events=events"], script));
        host.expect_line("ready");
        host.signal(Signal::TERM);
        let skipped = || store.lines("events").iter().filter(|line| line.contains("skipped-overlap")).count();
        let before = skipped();
        eventually("it runs on over two slots", || skipped() > before + 1);
        host.close_stdin();
        assert_eq!(host.code(), 0);
        assert_eq!(store.history("outcome"), ["done"], "{option}");
    }
}

#[test]
fn a_stop_or_the_end_of_a_drain_leaves_the_slot_due_and_costs_it_no_attempt() {
    for (options, signals) in [
        (&[][..], &[Signal::TERM][..]),
        (&["--drain=100ms"], &[Signal::TERM]),
        (&["--drain=1h"], &[Signal::TERM, Signal::INT]),
    ] {
        let store = Store::new();
        let mut host = Running::start(store.cron(options, "echo $LEASEHOLD_SLOT; exec sleep 1000"));
        let slot = host.line();
        signals.iter().for_each(|signal| host.signal(*signal));
        assert_eq!(host.code(), 0);
        let open = &store.schedule()["open"][0];
        assert!(open["slot"] == slot && open["attempt"] == 0, "{options:?}: {open}");
    }
}

#[test]
fn a_slot_waits_behind_a_long_job_no_longer_than_it_was_told() {
    let store = Store::new();
    let _holder = Running::until(store.slot(TWO_O_CLOCK, &[], "echo held; exec sleep 100"), "held");
    assert_eq!(output(&mut store.slot("2026-03-01T02:01Z", &["--wait=6s"], "true")).0, 75);
}

#[test]
fn what_would_go_wrong_in_silence_draws_a_warning() {
    let store = Store::new();
    let options = ["--every=1year", "--promise=at-most-once", "--attempts=3", "--catch-up-max=5", "--store="];
    let stderr = output(store.command("cron job").args(options).args(["--", "/no/such"])).2;
    for says in ["@yearly", "--attempts", "--missed catch-up", "/no/such is not found"] {
        assert!(stderr.contains(says), "{stderr}");
    }
    assert!(output(&mut store.slot(TWO_O_CLOCK, &[], "sleep 100 &")).2.contains("background"));
    assert!(!output(&mut store.slot("2026-03-02T02:00Z", &[], "true | cat")).2.contains("background"));
}

#[test]
fn a_waiting_slot_shows_its_reason_until_a_manual_run_succeeds() {
    let store = Store::new();
    let _host = Running::start(store.slot(TWO_O_CLOCK, &["--retry-pause=1h"], "exit 3"));
    eventually("it has failed", || store.history("outcome") == ["waiting"]);
    assert_eq!(store.history("why"), ["the command ended with status 3"]);
    for (command, outcomes) in
        [("false", &["waiting", "failed"][..]), ("true", &["done", "failed", "failed"])]
    {
        output(&mut store.leasehold(["schedule", "run", JOB, "--at", TWO_O_CLOCK, "--", command]));
        assert_eq!(store.history("outcome"), outcomes);
    }
    assert_eq!(store.history("manual"), [true.into(), true.into(), Value::Null]);
}

#[test]
fn a_backfill_that_is_told_to_stop_prints_how_far_it_came() {
    let store = left_at("2026-03-01T00:00Z");
    let script = "case $LEASEHOLD_SLOT in 2026-02-02*) echo ready >&3; exec sleep 1000; esac";
    let mut command = store.command("schedule run job --json --ttl=1m");
    command.args(["--from=2026-02-01T00:00Z", "--to=2026-02-09T00:00Z", "--", "sh", "-c", script]);
    // The command's own output is on standard error.
    let mut backfill = Running::until(in_shell("exec \"$0\" \"$@\" 3>&1", &command), "ready");
    backfill.signal(Signal::TERM);
    for outcome in ["done", "interrupted"] {
        assert_eq!(column(&backfill.line(), "outcome"), [outcome]);
    }
    assert_eq!(backfill.code(), 143);
}

fn list_on_a_terminal(store: &Store) -> String {
    Pty::start(&in_shell("\"$0\" \"$@\" && echo end", &store.leasehold(["schedule", "list"]))).expect("end\r")
}

#[test]
fn the_list_fits_a_terminal_and_tells_monitoring_of_failures() {
    let store = Store::new();
    let list = |options: &[&str]| output(store.leasehold(["schedule", "list"]).args(options));
    let long = format!("web/{}-1234", "x".repeat(180));
    add(&store, &long, NIGHTLY, "2026-03-01T00:00Z");
    add(&store, "web/ahead", NIGHTLY, "2999-03-01T00:00Z");
    add(&store, "db/paused", NIGHTLY, "2026-03-01T00:00Z");
    store.ok("pause db/paused --reason=test");
    for (name, command) in [("db/good", "true"), ("web/bad", "false")] {
        output(&mut store.leasehold(["slot", name, "--at", TWO_O_CLOCK, "--attempts=1", "--", command]));
    }

    assert!(list(&[]).1.contains(&long), "a pipe gets whole names");
    let table = list_on_a_terminal(&store);
    assert_eq!(table.lines().count(), 6, "{table}");
    assert!(table.lines().all(|line| line.chars().count() <= 100), "{table}");
    assert!(table.contains("x…x") && table.contains("x-1234  overdue  0 2 * * * in UTC"), "{table}");
    assert_eq!(column(&list(&["--json"]).1, "state"), ["ok", "paused", "ahead", "failed", "overdue"]);
    assert_eq!(column(&list(&["--json", "--failed"]).1, "schedule"), ["web/ahead", "web/bad", &long]);
    assert_eq!(column(&list(&["--json", "db/"]).1, "schedule"), ["db/good", "db/paused"]);
    for (prefix, code) in [("db/", 0), ("web/a", 1), ("web/b", 1), ("web/x", 1), ("mistyped", 64)] {
        assert_eq!(list(&["--check", "--failed", prefix]).0, code, "{prefix}");
    }
}

#[test]
fn the_list_tells_long_names_apart_and_counts_wide_characters_twice() {
    let store = Store::new();
    let (narrow, wide) = ("x".repeat(70), "日".repeat(25));
    for (side, middle) in [(&narrow, "east"), (&narrow, "west"), (&wide, "north"), (&wide, "south")] {
        add(&store, &format!("{side}{middle}{side}"), NIGHTLY, "2026-03-01T00:00Z");
    }
    let table = list_on_a_terminal(&store);
    let columns = |text: &str| text.chars().count() + text.matches('日').count();
    assert_eq!(table.lines().count(), 5, "{table}");
    for (line, middle) in table.lines().skip(1).zip(["east", "west", "north", "south"]) {
        assert!(line.contains(middle) && columns(line) <= 100, "{table}");
        assert_eq!(line.split_once("overdue").map(|(name, _)| columns(name)), table.find("STATE"), "{table}");
    }
}

#[test]
fn a_missed_slot_needs_attention_until_it_or_a_later_one_succeeds() {
    let store = Store::new();
    add(&store, JOB, "0 2 29 2 *", "2020-01-01T00:00Z");
    let _host = Running::start(store.leasehold([
        "cron",
        JOB,
        "--schedule=0 2 29 2 *",
        "--missed=skip",
        "--",
        "true",
    ]));
    eventually("it is missed", || store.history("outcome") == ["missed"]);
    let check = || output(&mut store.command("schedule list --check --json"));
    let (code, list, _) = check();
    assert_eq!((code, column(&list, "state")), (1, vec!["missed".into()]));
    for (command, expected) in [("false", 1), ("true", 0)] {
        output(&mut store.leasehold(["schedule", "run", JOB, "--", command]));
        assert_eq!(check().0, expected, "{command}");
    }
}

#[test]
fn a_failed_slot_needs_no_attention_once_it_was_repeated_with_success() {
    let store = Store::new();
    let check = || output(&mut store.leasehold(["schedule", "list", "--check"])).0;
    assert_eq!(output(&mut store.slot(TWO_O_CLOCK, &["--attempts=1"], "false")).0, 1);
    for (at, command, expected) in
        [("2026-02-01T02:00Z", "true", 1), (TWO_O_CLOCK, "false", 1), (TWO_O_CLOCK, "true", 0)]
    {
        output(&mut store.leasehold(["schedule", "run", JOB, "--at", at, "--", command]));
        assert_eq!(check(), expected, "{at} {command}");
    }
    assert_eq!(output(&mut store.slot("2026-03-02T02:00Z", &["--attempts=1"], "false")).0, 1);
    assert_eq!(check(), 1);
}
