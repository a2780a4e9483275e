//! `--events`: what happened, for programs.

use crate::launch::{JOB, Running, Store, exits, json_lines, nth_token, output, runs, succeeds, with_tokens};
use serde_json::{Value, json};

fn names(events: &[Value]) -> Vec<&str> {
    events.iter().map(|event| event["event"].as_str().unwrap()).collect()
}

#[test]
fn a_run_has_events_from_the_campaign_to_the_release() {
    let store = Store::counting();
    // A dash is stderr.
    let told = json_lines(&exits(&mut store.run(&["--events=-", "--replica=r"], "exit 3"), 3, ""));
    assert_eq!(names(&told), ["campaigning", "acquired", "worker-ended", "released"]);
    for event in &told {
        assert_eq!((&event["lease"], &event["replica"]), (&json!(JOB), &json!("r")));
        let at = event["at"].as_str().unwrap();
        assert!(at.ends_with('Z') && at.len() == "2026-01-01T00:00:00.000Z".len(), "{at}");
    }
    assert_eq!(told[0].get("fence"), None);
    assert!(told[1..].iter().all(|event| event["fence"] == nth_token(1)));
    assert_eq!(told[1]["predecessor"], json!({ "fate": "none" }));
    assert!(told[1]["waited_ms"].is_u64() && told[1]["trusted_ms"].as_u64().is_some_and(|ms| ms <= 180_000));
    assert_eq!((&told[2]["outcome"], &told[2]["status"]), (&json!("failed"), &json!(3)));
}

#[test]
fn a_claim_that_is_ended_from_outside_ends_the_command_and_is_reported_with_its_cause() {
    let store = Store::counting();
    let mut running =
        Running::start(store.run(&["--events=events"], "trap '' TERM; echo $$; exec sleep 100"));
    let command = running.pid_line();
    let release = ["release", JOB, "--force", "--reason=why", "--replica=ops", "--events=events"];
    assert!(succeeds(&mut store.leasehold(release)).contains(&with_tokens("fence #1")));
    assert_eq!((running.code(), runs(command)), (76, false));
    let before = &store.status()["predecessor"];
    assert_eq!([&before["fate"], &before["by"], &before["reason"]], ["forced", "ops", "why"]);
    // Two processes write, and either may be the first.
    let (forced, told): (Vec<_>, Vec<_>) =
        store.events("events").into_iter().partition(|event| event["event"] == "forced");
    assert_eq!((&forced[0]["reason"], &forced[0]["fence"]), (&json!("why"), &json!(nth_token(1))));
    assert_eq!(names(&told), ["campaigning", "acquired", "lost", "worker-ended"]);
    assert_eq!((&told[2]["cause"], &told[3]["outcome"]), (&json!("not-holder"), &json!("killed")));
}

#[test]
fn an_election_that_ends_tells_why_its_command_was_asked_to() {
    let store = Store::new();
    let mut running = Running::until(store.elect(&["--events=events"], "echo up; exec sleep 100"), "up");
    running.stop();
    let told = store.events("events");
    assert_eq!(names(&told), ["campaigning", "acquired", "quiescing", "worker-ended", "released"]);
    assert_eq!(told[3]["status"], 143);
}

/// The disk of the events is not the store's: it may be full without costing a lease.
#[test]
fn events_that_cannot_be_written_cost_nothing_but_a_word_at_the_end() {
    leasehold_testkit::needs::linux();
    let store = Store::new();
    let (code, stdout, stderr) = output(&mut store.run(&["--events=/dev/full"], "echo ran; exit 4"));
    assert_eq!((code, &*stdout), (4, "ran\n"));
    assert_eq!(stderr, "leasehold: 4 events could not be written\n");
}
