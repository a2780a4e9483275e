//! Each failure of a store has its own message, with the cause and the remedy.

use crate::{
    launch::{block_on, closed_port, on, output},
    postgres,
};
use leasehold_testkit::{etcd::Etcd, postgres::Postgres, redis::Redis};

/// No name of a host is so long, so that no name server is asked.
const NAMELESS: &str = "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx";

/// Checks the message for each address. It must have no error number and no password.
fn assert_messages(troubles: &[(&str, &str)]) {
    for (url, sentence) in troubles {
        let url = url.replace("CLOSED", &closed_port().to_string());
        let (code, _, err) = output(&mut on(&url, &["run", "job", "--try", "--", "true"]));
        assert!(matches!(code, 64 | 69) && err.contains(sentence), "{url}: {code} {err}, not {sentence:?}");
        assert!(!err.contains("os error") && !err.contains("canary"), "{url}: {err}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn each_failure_of_postgresql_has_its_own_message() {
    let server = postgres::migrated(Postgres::new().password("right"));
    let (url, addr) = (server.url(), server.addr());
    assert_messages(&[
        (&format!("postgres://{NAMELESS}/app"), "cannot be resolved"),
        ("postgres://CLOSED/app", "connection refused; check the port"),
        ("postgres://app@%2Fno%2Fsuch/app", "the socket does not exist"),
        (&format!("postgres://postgres@{addr}/postgres"), "requires a password"),
        (&format!("postgres://postgres:canary@{addr}/postgres"), "check the user and the password"),
        (&format!("{url}x"), "the database does not exist"),
        (&format!("{url}?sslmode=require"), "does not support TLS"),
    ]);
    let address = format!("{url}?sslmode=require");
    let (code, _, err) = output(&mut on(&address, &["elect", "job", "--", "true"]));
    assert_eq!(code, 69, "it is not waited for: {err}");
    server.sql("ALTER DATABASE postgres SET default_transaction_read_only = on");
    assert_messages(&[(&url, "use the address of the primary")]);
}

#[test]
#[ignore = "needs Redis"]
fn each_failure_of_redis_has_its_own_message() {
    let server = block_on(Redis::new().start()).unwrap();
    let url = server.url();
    assert_messages(&[
        (&format!("redis://{NAMELESS}"), "cannot be resolved"),
        ("redis://CLOSED", "connection refused; check the port"),
        ("redis+cluster://CLOSED", "connection refused; check the port"),
        ("redis+unix:///no/such", "the socket does not exist"),
        (&format!("redis://:canary@{}", server.addr()), "or the server expects none"),
        (&format!("{url}/99"), "no database with this number"),
        (&url.replace("redis://", "redis+cluster://"), "is not part of a Cluster"),
    ]);
    for (name, value, before, sentence) in [
        ("maxmemory", "1", "0", "the store is full"),
        ("min-replicas-to-write", "1", "0", "NOREPLICAS"),
        ("requirepass", "right", "", "requires a password"),
    ] {
        server.cli(&["CONFIG", "SET", name, value]);
        assert_messages(&[(&url, sentence)]);
        server.try_cli(&["CONFIG", "SET", name, before]).ok();
    }
    let server = block_on(Redis::new().tls().start()).unwrap();
    let port = server.addr().port();
    let ca = server.certificates().ca.display().to_string();
    assert_messages(&[
        (&format!("rediss://localhost:{port}"), "signed by an unknown authority"),
        (&format!("rediss://localhost:{port}?ca={ca}"), "requires a client certificate"),
        (&format!("redis://127.0.0.1:{port}"), "accepts only encrypted connections"),
    ]);
}

#[test]
#[ignore = "needs etcd"]
fn each_failure_of_etcd_has_its_own_message() {
    let server = block_on(Etcd::new().password("right").arg("--quota-backend-bytes=1").start()).unwrap();
    let (url, addr) = (server.url(), server.addr());
    assert_messages(&[
        (&format!("etcd://{NAMELESS}"), "cannot be resolved"),
        ("etcd://CLOSED", "connection refused; check the port"),
        (&format!("etcd://{addr}"), "requires a user and a password"),
        (&format!("etcd://app:canary@{addr}"), "invalid user ID or password"),
        (&format!("{url}?prefix=elsewhere/"), "below the prefix"),
        (&format!("etcds://{addr}"), "does not support TLS"),
        (&url, "etcdctl alarm disarm"),
    ]);
}
