//! Why a job failed: `schedule history` and `--on-failure`.

use super::{TWO_O_CLOCK, operating::column};
use crate::launch::{JOB, Running, Store, eventually, output, succeeds};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::collections::BTreeSet;

fn history(store: &Store, options: &[&str]) -> String {
    succeeds(store.leasehold(["schedule", "history", JOB]).args(options))
}

#[test]
fn the_history_has_each_failed_attempt_with_its_host_and_cause() {
    let store = Store::new();
    let script = r"case $LEASEHOLD_ATTEMPT in
        1) echo ready; exec sleep 1000;;
        2) printf 'dropped\nno \033]0;title\007space\nleft\n' >&2; exit 7;;
        3) kill -KILL $$;;
    esac";
    let slot = |replica| store.slot(TWO_O_CLOCK, &[replica, "--keep-stderr=2", "--retry-pause=1s"], script);
    let mut crashing = Running::until(slot("--replica=one"), "ready");
    assert_eq!(column(&history(&store, &["--json"]), "replica"), ["one"]);
    crashing.signal(Signal::KILL);
    crashing.wait();
    store.expire();
    assert!(history(&store, &[]).contains("no replica has taken over"));
    assert_eq!(Running::start(slot("--replica=two")).code(), 0);

    let row: Value = serde_json::from_str(&history(&store, &["--json"])).unwrap();
    assert_eq!((&row["outcome"], &row["attempts"]), (&json!("done"), &json!(4)));
    let attempts = row["failed_attempts"].as_array().unwrap().iter();
    let attempts = attempts.map(|one| json!([one["attempt"], one["replica"], one["why"], one["stderr"]]));
    let expected = [
        json!([3, "two", "the command ended with signal KILL", null]),
        json!([2, "two", "the command ended with status 7", null]),
        json!([1, "one", "its process ended, or lost the lease", null]),
    ];
    assert_eq!(Vec::from_iter(attempts), expected);
    assert_eq!(history(&store, &[]).lines().count(), 5);
    let text = history(&store, &["--stderr"]);
    assert!(text.contains("status 7\n    | no ") && text.contains("\n    | left\n  attempt 1"), "{text}");
    assert!(!text.contains(['\x1b', '\x07']) && !text.contains("dropped"), "{text}");
}

#[test]
fn on_failure_learns_why_a_slot_was_given_up_and_does_not_change_the_status() {
    let store = Store::new();
    let hook = "--on-failure=echo $LEASEHOLD_NAME $LEASEHOLD_SLOT $LEASEHOLD_FAILURE $LEASEHOLD_ATTEMPT \
                $LEASEHOLD_FAILED_REPLICA $LEASEHOLD_REASON; cat; exit 9";
    let options = [hook, "--replica=one", "--attempts=2", "--keep-stderr=5"];
    let (code, stdout, stderr) =
        output(&mut store.slot(TWO_O_CLOCK, &options, "echo attempt $LEASEHOLD_ATTEMPT >&2; exit 3"));
    let expected = "job 2026-03-01T02:00:00Z failed 2 one the command ended with status 3\nattempt 2\n";
    assert_eq!((code, &*stdout), (3, expected), "{stderr}");
    assert!(stderr.contains("the --on-failure command ended with status 9"), "{stderr}");
    assert_eq!(output(&mut store.slot("2026-03-02T02:00Z", &options, "true")).1, "");
}

#[test]
fn a_stop_that_ends_on_failure_is_logged() {
    let store = Store::new();
    let options = ["--on-failure=echo told; exec sleep 100", "--attempts=1", "--grace=100ms"];
    let mut host = Running::until(store.cron(&options, "false"), "told");
    host.signal(Signal::TERM);
    host.expect_error("the on-failure hook was cut short");
}

#[test]
fn on_failure_runs_on_one_of_several_hosts() {
    let store = super::operating::left_at("2026-03-01T00:00Z");
    let hook = "--on-failure=echo $LEASEHOLD_FAILURE $LEASEHOLD_SLOT >> calls";
    let start = |options: &[&str]| {
        Running::start(store.with_script(
            &["cron", JOB, hook, "--attempts=1", "--drain=1m"],
            options,
            "false",
        ))
    };
    // The same timetable as before the outage.
    let mut first = start(&["--schedule=0 2 * * *"]);
    eventually("the outage and the failure are reported", || store.lines("calls").len() >= 2);
    first.stop();
    let hosts = [start(&["--every=1s"]), start(&["--every=1s"])];
    eventually("more slots fail", || store.lines("calls").len() >= 5);
    drop(hosts);
    let calls = store.lines("calls");
    assert!(calls.contains(&"overdue 2026-03-01T02:00:00Z".to_owned()), "{calls:?}");
    assert_eq!(BTreeSet::from_iter(&calls).len(), calls.len(), "{calls:?}");
}
