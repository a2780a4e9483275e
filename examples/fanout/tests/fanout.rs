//! The demonstration, run as people run it: real processes, signals and sockets, on a store of its own.

#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

use std::process::{Command, Output};

fn fanout(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_fanout")).args(args).output().unwrap()
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

#[test]
fn the_fan_out_survives_a_killed_and_a_frozen_leader_and_says_so_in_one_json_object() {
    // I1, I2, I3 and I10 over a kill and a pause.
    let output = fanout(&["--seconds", "6", "--json"]);
    assert!(output.status.success(), "{}", text(&output));
    let result: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(result["ok"], true);
    let terms = result["terms"].as_array().unwrap();
    let ended: Vec<&str> = terms.iter().filter_map(|term| term["ended_by"].as_str()).collect();
    assert!(["SIGKILL", "SIGSTOP", "handoff"].iter().all(|end| ended.contains(end)), "{result}");
    assert!(terms.iter().any(|term| term["predecessor"] == "crashed"), "the session ended: {result}");
    let refused = &result["refused"][0];
    assert!(refused["presented"].as_u64() < refused["highest"].as_u64(), "{result}");
    assert!(result["events"].as_u64().unwrap() > 100);
}

/// I6, I8: leadership passes from one to the next, again and again, and no event is lost, doubled or out of order.
#[test]
fn forty_handoffs_in_a_row_lose_no_event() {
    let output = fanout(&["--seconds", "6", "--handoffs", "40", "--json"]);
    assert!(output.status.success(), "{}", text(&output));
    let result: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&result["ok"], &result["handoffs"]["done"]), (&true.into(), &40.into()), "{result}");
    let handed = |term: &&serde_json::Value| term["predecessor"] == "handed-off";
    assert_eq!(result["terms"].as_array().unwrap().iter().filter(handed).count(), 40, "{result}");
}

#[test]
fn the_picture_names_every_leader_with_its_fence() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("fanout.svg");
    let output = fanout(&["--seconds", "6", "--json", "--svg", file.to_str().unwrap()]);
    assert!(output.status.success(), "{}", text(&output));
    let result: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let picture = std::fs::read_to_string(&file).unwrap();
    let picture = roxmltree::Document::parse(&picture).unwrap();
    let titles: Vec<&str> = picture.descendants().filter_map(|node| node.text()).collect();
    let terms = result["terms"].as_array().unwrap();
    assert!(terms.len() >= 3, "{result}");
    for term in terms {
        let told = format!("{} leads under fence {}", term["leader"].as_str().unwrap(), term["fence"]);
        assert!(titles.contains(&told.as_str()), "{told} is not in {titles:?}");
    }
}

/// On a store that processes of many hosts share.
fn the_fan_out_runs_on(store: &str) {
    let output = fanout(&["--seconds", "6", "--json", "--store", store]);
    assert!(output.status.success(), "{}", text(&output));
    let result: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(result["ok"], true);
    assert!(result["events"].as_u64() > Some(100), "{result}");
}

#[test]
fn the_fan_out_runs_on_redis() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = runtime.block_on(leasehold_testkit::redis::Redis::new().start()).unwrap();
    the_fan_out_runs_on(&server.url());
}

#[test]
fn the_fan_out_runs_on_postgresql() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = runtime.block_on(leasehold_testkit::postgres::Postgres::new().start()).unwrap();
    the_fan_out_runs_on(&format!("{}?migrate=yes", server.url()));
}

#[test]
fn a_store_that_cannot_be_shared_is_refused_before_anything_is_started() {
    let output = fanout(&["--store", "memory:"]);
    assert_eq!(output.status.code(), Some(1), "{}", text(&output));
    assert!(text(&output).contains("lives in one process"), "{}", text(&output));
}
