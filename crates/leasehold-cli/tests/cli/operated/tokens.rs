//! Tokens and gates, when something removes what the store has of them.

use crate::launch::{Running, Store, nth_token, on, succeeds, with_tokens};
use leasehold_testkit::steps::{TTL, blocking_poll_within};
use std::{thread::sleep, time::Duration};
use tokio::time::Instant;

fn token(url: &str) -> u64 {
    let out = succeeds(&mut on(url, &["run", "job", "--", "printenv", "LEASEHOLD_FENCE"]));
    out.trim().parse().unwrap()
}

/// I2. `at_least` is the second that `prune` is given, and what the store adds for its clock. It removes other leases too.
pub fn prune_counts_from_the_end_of_use(url: &str, at_least: Duration) {
    let before = token(url);
    // It is held for longer than the age that `prune` is given.
    let mut released =
        Running::with_input(on(url, &["run", "job", "--", "sh", "-c", "sleep 2; echo used; cat"]));
    released.expect_line("used");
    let used = Instant::now();
    // If it loses this short lease before it dies, it campaigns again.
    let mut killed =
        Running::start(on(url, &["elect", "killed", "--ttl=2s", "--", "sh", "-c", "kill -KILL $PPID"]));
    released.close_stdin();
    assert_eq!((released.code(), killed.wait().code()), (0, None));
    let mut left = vec!["job", "killed"];
    let all_gone = blocking_poll_within(at_least + TTL, || {
        let out = succeeds(&mut on(url, &["prune", "--unused-for", "1s"]));
        left.retain(|name| !out.lines().any(|line| line == *name));
        assert!(left.len() == 2 || used.elapsed() >= at_least, "{out} after {:?}", used.elapsed());
        // Each look starts a process.
        sleep(at_least / 4);
        left.is_empty().then_some(())
    });
    assert!(all_gone.is_some(), "never removed: {left:?}");
    assert!(token(url) > before);
}

// I2
#[test]
fn a_lease_whose_row_was_deleted_starts_above_its_marks() {
    let store = Store::new();
    let url = store.url();
    // The clock must not be what keeps the tokens rising.
    store.ok(&with_tokens("fence raise job #1"));
    assert_eq!(token(&url), nth_token(2));
    store.ok(&with_tokens("fence check disk #2 --lease job"));
    store.lock().execute_batch("DELETE FROM entry WHERE collection = 'lease'; COMMIT").unwrap();
    assert_eq!(token(&url), nth_token(3));
}

// I1
#[test]
fn a_command_whose_gate_is_gone_is_ended_with_that_cause() {
    let store = Store::new();
    let (url, script) = (store.url(), "trap '' TERM; echo up; exec cat");
    let token = token(&url).to_string();
    for ends_by_itself in [false, true] {
        let mut old = Running::with_input(store.with_script(
            &["fence", "check", "disk", &token],
            &["--lease=job"],
            script,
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
