//! What a wrapper says while it waits.

use crate::launch::{JOB, Running, Store, in_shell, output};
use leasehold_testkit::steps::PATIENCE;
use std::os::unix::net::UnixDatagram;

/// A lease that needs an operator's repair is reported, and the wait goes on by itself after the repair.
#[test]
fn a_store_that_cannot_grant_is_no_silence() {
    let store = Store::new();
    assert_eq!(output(&mut store.run(&[], "true")).0, 0);
    let change = |to: i64| {
        let rows = store.lock();
        let fence = "UPDATE entry SET value = json_set(value, '$.fence', ?1) WHERE collection = 'lease' AND name = ?2";
        rows.execute(fence, (to, JOB)).unwrap();
        rows.execute_batch("COMMIT").unwrap();
    };
    for waiting in [store.run(&[], "echo worked; kill $PPID"), store.elect(&[], "echo worked; kill $PPID")] {
        change(-1);
        let mut waiting = Running::start(in_shell("exec \"$0\" \"$@\" 2>&1", &waiting));
        let told = waiting.line();
        assert!(told.contains("not acquired") && told.contains("damaged"), "{told}");
        change(10);
        waiting.expect_line("worked");
        waiting.wait();
    }
}

/// Under `Type=notify`, systemd keeps restarting a unit that never reports readiness.
#[test]
fn a_replica_in_line_is_ready() {
    let store = Store::new();
    let _holder = Running::until(store.elect(&[], "echo up; exec sleep 100"), "up");
    let path = store.path("notify");
    let systemd = UnixDatagram::bind(&path).unwrap();
    systemd.set_read_timeout(Some(PATIENCE)).unwrap();
    for mut waiting in [store.elect(&[], "true"), store.run(&[], "true")] {
        waiting.env("NOTIFY_SOCKET", &path);
        let _waiting = Running::start(waiting);
        let mut told = [0; 200];
        let length = systemd.recv(&mut told).unwrap();
        let told = String::from_utf8_lossy(&told[..length]);
        assert!(told.contains("READY=1") && told.contains("STATUS="), "{told}");
    }
}

/// A daemon that reports its own stop would make systemd kill the replica. A unit with `run` may wait for its command's readiness.
#[test]
fn only_a_command_that_ends_with_its_wrapper_may_notify_systemd() {
    let script = "echo ${NOTIFY_SOCKET:+inherited}.; exec sleep 100";
    for (verb, expected) in
        [(&["elect", JOB][..], "."), (&["cron", JOB, "--every=1s"], "."), (&["run", JOB], "inherited.")]
    {
        let store = Store::new();
        let mut command = store.with_script(verb, &[], script);
        command.env("NOTIFY_SOCKET", store.path("notify"));
        assert_eq!(Running::start(command).line(), expected, "{verb:?}");
    }
}
