//! The program on a Redis server.

use crate::{anywhere, launch::output};
use leasehold_testkit::redis::{Redis, RedisServer};
use std::process::Command;
use tokio::runtime::Runtime;

/// A server, and what keeps it.
struct Host {
    server: RedisServer,
    _runtime: Runtime,
}

impl Host {
    fn new(redis: Redis) -> Self {
        let runtime = Runtime::new().unwrap();
        let server = runtime.block_on(redis.start()).unwrap();
        Self { server, _runtime: runtime }
    }

    fn run(&self, args: &[&str]) -> Command {
        anywhere::on(&self.server.url(), args)
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_killed_wrapper_is_followed_at_once_by_one_that_knows_of_the_crash() {
    let host = Host::new(Redis::new());
    anywhere::a_killed_wrapper_is_followed_at_once_by_one_that_knows_of_the_crash(&host.server.url());
}

#[test]
#[ignore = "needs Redis"]
fn run_status_release_and_fence_check_work_as_on_any_store() {
    let host = Host::new(Redis::new());
    anywhere::run_status_release_and_fence_check_work_as_on_any_store(&host.server.url());
}

/// What endangers leases is told to those who hold some, and by `doctor`, once.
#[test]
#[ignore = "needs Redis"]
fn a_server_that_forgets_is_told_by_those_who_hold_leases_and_by_doctor_once() {
    let host = Host::new(Redis::new());
    let (code, out, err) = output(&mut host.run(&["doctor"]));
    assert!(code == 0 && out.contains("many hosts"), "{out}");
    assert_eq!((out.matches("no-persistence").count(), &*err), (1, ""), "{out}");
    let (code, out, err) =
        output(&mut host.run(&["run", "job", "--log=info", "--", "sh", "-c", "echo $LEASEHOLD_FENCE"]));
    assert!(code == 0 && err.contains("no-persistence"), "{code} {out} {err}");
    let fence = out.trim();
    // Of the hosts that run the same job by cron, one runs it, and none sends a mail.
    let job = ["run", "job", "--try", "--"];
    let inner = format!("'{}' run job --try -- true; echo $?", env!("CARGO_BIN_EXE_leasehold"));
    let (code, out, err) = output(host.run(&job).args(["sh", "-c", &inner]));
    assert_eq!((code, &*out, &*err), (0, "75\n", ""));
    for question in [&["fence", "check", "ledger", fence, "--lease", "job"][..], &["status"]] {
        let (code, _, err) = output(&mut host.run(question));
        assert_eq!((code, &*err), (0, ""), "{question:?}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_password_is_in_no_argument_and_in_no_output() {
    let host = Host::new(Redis::new().password("canary"));
    anywhere::a_password_is_in_no_argument_and_in_no_output(&host.server.url(), || {
        host.server.cli(&["CONFIG", "SET", "requirepass", "other"]);
    });
}
