//! Tokens and gates, when something removes what the store has of them.

use super::servers::{on, postgres, redis};
use crate::launch::{Running, Store, output};
use leasehold_testkit::{postgres::Postgres, redis::Redis, s3::S3, zookeeper::ZooKeeper};
use rustix::process::Signal;
use std::{
    process::{Command, Stdio},
    thread::sleep,
    time::Duration,
};
use tokio::{runtime::Runtime, time::Instant};

fn with_input(mut command: Command) -> Running {
    command.stdin(Stdio::piped());
    Running::start(command)
}

fn token(url: &str) -> u64 {
    let (code, out, err) = output(&mut on(url, &["run", "job", "--", "printenv", "LEASEHOLD_FENCE"]));
    assert_eq!(code, 0, "{err}");
    out.trim().parse().unwrap()
}

/// I2. `at_least` is the second that `prune` is given, and what the store adds for its clock.
fn prune_counts_from_the_end_of_use(url: &str, at_least: Duration) {
    let before = token(url);
    let hold = |name| {
        with_input(on(
            url,
            &["run", name, "--ttl", "6s", "--", "sh", "-c", "echo up; sleep 3; echo used; cat"],
        ))
    };
    let (mut released, killed) = (hold("job"), hold("killed"));
    for line in ["up", "used"] {
        released.expect_line(line);
        killed.expect_line(line);
    }
    let used = Instant::now();
    killed.signal(Signal::KILL);
    released.close_stdin();
    assert_eq!(released.code(), 0);
    let mut pruned = String::new();
    while pruned.lines().count() < 2 {
        let (code, out, err) = output(&mut on(url, &["prune", "--unused-for", "1s"]));
        assert_eq!(code, 0, "{err}");
        assert!(out.is_empty() || used.elapsed() >= at_least, "{out} after {:?}", used.elapsed());
        assert!(used.elapsed() < at_least + Duration::from_secs(60), "only {pruned:?}");
        pruned += &out;
        sleep(at_least / 10);
    }
    assert!(token(url) > before);
}

#[test]
#[ignore = "needs Redis"]
fn prune_on_redis_counts_from_the_end_of_use() {
    prune_counts_from_the_end_of_use(&redis(Redis::new()).server.url(), Duration::from_millis(900));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn prune_on_postgresql_counts_from_the_end_of_use() {
    prune_counts_from_the_end_of_use(&postgres(Postgres::new()).server.url(), Duration::from_millis(900));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn prune_on_zookeeper_counts_from_the_end_of_use() {
    let runtime = Runtime::new().unwrap();
    let server = runtime.block_on(ZooKeeper::new().start()).unwrap();
    prune_counts_from_the_end_of_use(&server.url(), Duration::from_millis(900));
}

#[test]
#[ignore = "needs MinIO"]
fn prune_on_s3_also_waits_out_the_inexact_clock() {
    let runtime = Runtime::new().unwrap();
    let server = runtime.block_on(S3::start()).unwrap();
    prune_counts_from_the_end_of_use(&format!("{}&poll=200ms", server.address()), Duration::from_secs(30));
}

// I2
#[test]
fn a_lease_whose_row_was_deleted_starts_above_its_marks() {
    let store = Store::new();
    let url = store.url();
    assert_eq!([token(&url), token(&url)], [1, 2]);
    assert_eq!(output(&mut on(&url, &["fence", "check", "disk", "2", "--lease", "job"])).0, 0);
    store.lock().execute_batch("DELETE FROM entry WHERE collection = 'lease'; COMMIT").unwrap();
    assert_eq!(token(&url), 3);
}

// I1
#[test]
fn a_command_whose_gate_is_gone_is_ended_with_that_cause() {
    let store = Store::new();
    let (url, script) = (store.url(), "trap '' TERM; echo up; exec cat");
    assert_eq!(token(&url), 1);
    for ends_by_itself in [false, true] {
        let mut old = with_input(on(
            &url,
            &["fence", "check", "disk", "1", "--lease", "job", "--", "sh", "-c", script],
        ));
        old.expect_line("up");
        store.lock().execute_batch("DELETE FROM entry WHERE collection = 'gate'; COMMIT").unwrap();
        if ends_by_itself {
            old.close_stdin();
        }
        assert_eq!(old.code(), 76);
        assert!(old.stderr().contains("the store has lost the gate"));
    }
}
