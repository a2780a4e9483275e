//! The examples, run as people run them: real processes, signals and sockets, on a store of their own.

use std::{
    path::PathBuf,
    process::{Command, Output},
};

/// The program of an example, as cargo built it beside this test.
fn example(name: &str) -> Command {
    let mut dir: PathBuf = std::env::current_exe().expect("a running test has a path");
    dir.pop();
    if dir.ends_with("deps") {
        dir.pop();
    }
    Command::new(dir.join("examples").join(name))
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

#[test]
#[ignore = "needs Redis"]
fn a_late_refresh_of_a_shared_cache_is_refused_and_no_reader_goes_back() {
    let output = example("shared_cache").args(["--seconds", "1", "--json"]).output().unwrap();
    assert!(output.status.success(), "{}", text(&output));
    let result: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(result["ok"], true);
    assert!(result["refused"]["presented"].as_u64() < result["refused"]["highest"].as_u64(), "{result}");
}

/// I1 over runs: the mark of a run before stays, also where the store has lost the lease since.
#[test]
#[ignore = "needs Redis"]
fn a_shared_cache_goes_on_where_the_run_before_ended_though_the_lease_was_lost() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = runtime.block_on(leasehold_testkit::redis::Redis::new().start()).unwrap();
    let mark = || server.cli(&["GET", "{prices}:fence:shared-cache"]).text().parse::<u64>().unwrap();
    let mut highest = 0;
    for lost in [false, false, true] {
        if lost {
            server.cli(&["DEL", "leasehold:{shared-cache}:lease"]);
        }
        let output = example("shared_cache")
            .args(["--seconds", "1", "--json", "--store", &server.url()])
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", text(&output));
        let result: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let first = result["fences"][0].as_u64().unwrap();
        assert!(first > highest, "{first} after {highest}: {result}");
        assert!(mark() > highest);
        highest = mark();
    }
}

#[test]
fn each_night_is_billed_once_though_a_replica_dies_between_the_commit_and_the_ledger() {
    let output = example("nightly_invoices").args(["--ttl", "500ms", "--json"]).output().unwrap();
    assert!(output.status.success(), "{}", text(&output));
    let result: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(result["nights"].as_u64() >= Some(4), "{result}");
}

#[test]
fn a_store_that_cannot_be_shared_is_refused_before_anything_is_started() {
    let output = example("nightly_invoices").args(["--store", "memory:"]).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{}", text(&output));
    assert!(text(&output).contains("lives in one process"), "{}", text(&output));
}
