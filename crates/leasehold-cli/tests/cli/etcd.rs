//! The program on an etcd server.

use crate::{anywhere, launch::output};
use leasehold_testkit::etcd::{Etcd, EtcdServer};
use tokio::runtime::Runtime;

/// A server, and what keeps it.
fn host(etcd: Etcd) -> (EtcdServer, Runtime) {
    let runtime = Runtime::new().unwrap();
    (runtime.block_on(etcd.start()).unwrap(), runtime)
}

#[test]
#[ignore = "needs etcd"]
fn run_status_release_and_fence_check_work_as_on_any_store() {
    let (server, _runtime) = host(Etcd::new());
    anywhere::run_status_release_and_fence_check_work_as_on_any_store(&server.url());
}

#[test]
#[ignore = "needs etcd"]
fn a_password_is_in_no_argument_and_in_no_output() {
    let (server, _runtime) = host(Etcd::new().password("canary"));
    anywhere::a_password_is_in_no_argument_and_in_no_output(&server.url(), || {
        server.ctl(&["user", "delete", EtcdServer::USER]);
    });
}

/// A ttl that it cannot keep is refused with the one that it can, and what it cannot tell is left out.
#[test]
#[ignore = "needs etcd"]
fn what_etcd_cannot_do_is_said() {
    let (server, _runtime) = host(Etcd::new());
    let job = ["run", "job", "--ttl=1s", "--", "true"];
    let (code, _, err) = output(&mut anywhere::on(&server.url(), &job));
    assert!(code != 0 && err.contains("2s"), "{code} {err}");
    let inner = format!("'{}' status --json", env!("CARGO_BIN_EXE_leasehold"));
    let (code, out, err) =
        output(&mut anywhere::on(&server.url(), &["run", "job", "--", "sh", "-c", &inner]));
    assert!(code == 0 && out.contains("\"held\"") && !out.contains("since"), "{out} {err}");
    let (code, _, err) =
        output(&mut anywhere::on(&server.url(), &["run", "job", "--crash-witness", "--", "true"]));
    assert!(code != 0 && err.contains("witness"), "{code} {err}");
}
