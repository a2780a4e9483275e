//! Passwords that are special, and passwords that change.

use super::servers::{on, postgres, redis};
use crate::launch::{Running, leasehold, output};
use leasehold_testkit::{postgres::Postgres, redis::Redis};

/// What looks like a host may be the rest of a password.
#[test]
fn no_part_of_an_address_that_cannot_be_understood_is_quoted() {
    for scheme in ["postgres", "redis", "rediss", "redis+sentinel", "etcd"] {
        let url = format!("{scheme}://app:Tr0ub4dor@3horse@127.0.0.1/app");
        for store in [&["--store", &url][..], &[]] {
            let mut command = leasehold();
            command.args(store).args(["run", "job", "--try", "--", "true"]).env("LEASEHOLD_STORE", &url);
            let (code, out, err) = output(&mut command);
            assert!(code != 0 && out.is_empty(), "{code} {err}");
            assert!(!err.contains("horse") && !err.contains("Tr0ub4dor"), "{err}");
        }
    }
}

/// Holds a lease for longer than it lives without renewals, while `change` makes another password and ends all connections.
fn a_lease_outlives_a_password(url: &str, change: impl FnOnce()) {
    let run = ["run", "job", "--ttl=3s", "--", "sh", "-c", "echo up; sleep 6; echo done"];
    let mut running = Running::start(on(url, &run));
    running.expect_line("up");
    change();
    running.expect_line("done");
    assert_eq!(running.code(), 0, "{}", running.stderr());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_password_that_was_changed_in_its_file_is_used_by_the_next_connection_to_postgresql() {
    let host = postgres(Postgres::new().password("old"));
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("password");
    std::fs::write(&file, "old\n").unwrap();
    let url = format!("postgres://postgres@{}/postgres?password_file={}", host.server.addr(), file.display());
    a_lease_outlives_a_password(&url, || {
        host.server.sql("ALTER ROLE postgres PASSWORD 'new'");
        std::fs::write(&file, "new\n").unwrap();
        assert!(host.server.terminate_clients() > 0);
    });
}

#[test]
#[ignore = "needs Redis"]
fn a_password_that_was_changed_in_its_file_is_used_by_the_next_connection_to_redis() {
    let host = redis(Redis::new().password("old"));
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("password");
    std::fs::write(&file, "old\n").unwrap();
    let url = format!("redis://{}?password_file={}", host.server.addr(), file.display());
    a_lease_outlives_a_password(&url, || {
        std::fs::write(&file, "new\n").unwrap();
        host.server.cli(&["CONFIG", "SET", "requirepass", "new"]);
        host.server.try_cli(&["CLIENT", "KILL", "TYPE", "normal"]).ok();
    });
}
