//! Networks that swallow, and servers that come late.

use super::{
    containers::where_it_reads,
    servers::{etcd, on, postgres, redis},
};
use crate::launch::{Running, eventually, output};
use leasehold_testkit::{
    etcd::Etcd,
    faults::{Direction, Proxy},
    postgres::Postgres,
    redis::Redis,
};
use std::{
    net::{SocketAddr, TcpListener},
    time::Duration,
};

/// A firewall has forgotten the connections of the holder. New ones work, and the lease has time for one.
fn a_lease_outlives_its_connections(proxy: &Proxy, url: &str, ttl: &str, twice: &str) {
    let script = format!("echo up; sleep {twice}; echo done");
    let mut running =
        Running::start(on(url, &["run", "job", "--log=debug", "--ttl", ttl, "--", "sh", "-c", &script]));
    running.expect_line("up");
    proxy.forget();
    assert_eq!(running.code(), 0, "{}", running.stderr());
    assert!(proxy.swallowed() > 0, "the fault was met");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_lease_on_postgresql_outlives_its_connections() {
    let host = postgres(Postgres::new());
    let (proxy, url) = host.behind_a_proxy();
    a_lease_outlives_its_connections(&proxy, &url, "2s", "5");
}

#[test]
#[ignore = "needs Redis"]
fn a_lease_on_redis_outlives_its_connections() {
    let host = redis(Redis::new());
    let (proxy, url) = host.behind_a_proxy();
    a_lease_outlives_its_connections(&proxy, &url, "1s", "3");
}

#[test]
#[ignore = "needs etcd"]
fn a_lease_on_etcd_outlives_its_connections() {
    let host = etcd(Etcd::new());
    let (proxy, url) = host.behind_a_proxy();
    a_lease_outlives_its_connections(&proxy, &url, "2s", "5");
}

/// A name leads to two addresses, and the first one takes connections and says nothing.
#[test]
#[ignore = "needs PostgreSQL"]
fn each_address_of_a_name_has_its_turn() {
    let host = postgres(Postgres::new());
    let port = host.server.addr().port();
    let _silent = TcpListener::bind(SocketAddr::from(([127, 0, 0, 2], port))).unwrap();
    let hosts = "127.0.0.2 twofold\n127.0.0.1 twofold\n";
    let url = host.server.url().replace("127.0.0.1", "twofold");
    let scratch = tempfile::tempdir().unwrap();
    let run = on(&url, &["run", "job", "--", "echo", "ran"]);
    let (code, out, err) =
        output(&mut where_it_reads("/etc/hosts", hosts, &scratch.path().join("hosts"), &run));
    assert_eq!((code, &*out), (0, "ran\n"), "{err}");
}

/// A failover is under way when the replica starts.
#[test]
#[ignore = "needs PostgreSQL"]
fn a_database_that_takes_no_writes_yet_is_waited_for() {
    let host = postgres(Postgres::new());
    let (proxy, url) = host.behind_a_proxy();
    host.server.sql("ALTER DATABASE postgres SET default_transaction_read_only = on");
    let elected = Running::start(on(&url, &["elect", "service", "--", "echo", "ran"]));
    eventually("it tries again", || proxy.connections() > 2);
    host.server.sql("BEGIN READ WRITE; ALTER DATABASE postgres RESET default_transaction_read_only; COMMIT");
    elected.expect_line("ran");
}

/// A database that sleeps takes connections at once and answers after some seconds.
#[test]
#[ignore = "needs PostgreSQL"]
fn a_database_that_wakes_up_slowly_is_waited_for_by_those_who_ask_once_too() {
    let host = postgres(Postgres::new());
    let (proxy, url) = host.behind_a_proxy();
    proxy.hold(Direction::Both);
    let nightly = Running::start(on(&url, &["run", "nightly", "--try", "--", "echo", "ran"]));
    std::thread::sleep(Duration::from_secs(4));
    proxy.heal();
    nightly.expect_line("ran");
}

/// The store opens the gate of a host that it does not hear of any more.
#[test]
#[ignore = "needs Redis"]
fn a_command_behind_a_gate_has_ended_before_the_next_one_is_let_through() {
    let host = redis(Redis::new());
    let (proxy, url) = host.behind_a_proxy();
    let (code, fence, err) =
        output(&mut on(&url, &["run", "job", "--", "sh", "-c", "printf $LEASEHOLD_FENCE"]));
    assert_eq!(code, 0, "{err}");
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("written");
    let write = |url: &str, word: &str| {
        let script =
            format!("w() {{ echo {word} >> {}; }}; w; echo up; while w; do sleep 0.02; done", file.display());
        let check = ["fence", "check", "door", &fence, "--lease=job", "--", "sh", "-c", &script];
        let running = Running::start(on(url, &check));
        running.expect_line("up");
        running
    };
    let mut old = write(&url, "old");
    proxy.blackhole(Direction::Both);
    let _new = write(&host.server.url(), "new");
    assert_eq!(old.code(), 76, "{}", old.stderr());
    let written = std::fs::read_to_string(&file).unwrap();
    assert!(written.rfind("old") < written.find("new"), "{written}");
}
