//! The program on a ZooKeeper server.

use crate::{anywhere, launch::output};
use leasehold_testkit::zookeeper::{ZooKeeper, ZooKeeperServer};
use tokio::runtime::Runtime;

/// A server, and what keeps it.
fn host() -> (ZooKeeperServer, Runtime) {
    let runtime = Runtime::new().unwrap();
    (runtime.block_on(ZooKeeper::new().password("canary").start()).unwrap(), runtime)
}

#[test]
#[ignore = "needs ZooKeeper"]
fn run_status_release_and_fence_check_work_as_on_any_store() {
    let (server, _runtime) = host();
    anywhere::run_status_release_and_fence_check_work_as_on_any_store(&server.url());
}

#[test]
#[ignore = "needs ZooKeeper"]
fn a_password_is_in_no_output_and_a_run_in_which_nothing_was_wrong_writes_nothing() {
    let (server, _runtime) = host();
    let job = ["run", "job", "--", "true"];
    assert_eq!(output(&mut anywhere::on(&server.url(), &job)), (0, String::new(), String::new()));
    let (code, out, err) = output(anywhere::on(&server.url(), &job).env("RUST_LOG", "trace"));
    assert!(code == 0 && !out.contains("canary") && !err.contains("canary"), "{code} {out} {err}");
    let (code, out, err) = output(&mut anywhere::on(&server.url().replace("canary", "canary2"), &job));
    assert!(code != 0 && err.contains("denied access"), "{code} {err}");
    assert!(!out.contains("canary") && !err.contains("canary"), "{out}{err}");
}
