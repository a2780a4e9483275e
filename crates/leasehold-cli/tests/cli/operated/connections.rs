//! How many connections the program makes: a server has them for others, too.

use super::servers::{etcd, on, postgres, redis, status};
use crate::launch::{Running, eventually, output};
use leasehold_testkit::{etcd::Etcd, faults::Proxy, postgres::Postgres, redis::Redis};
use rustix::process::Signal;

/// At three o'clock all hosts ask at once.
fn whoever_only_asks_needs_one(url: &str, proxy: &Proxy, by_proxy: &str) {
    let held = Running::start(on(url, &["run", "nightly", "--", "sh", "-c", "echo up; exec sleep 100"]));
    held.expect_line("up");
    let before = proxy.connections();
    let (code, _, err) = output(&mut on(by_proxy, &["run", "nightly", "--try", "--", "true"]));
    assert_eq!((code, proxy.connections() - before), (75, 1), "{err}");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn whoever_only_asks_needs_one_connection_to_postgresql() {
    let host = postgres(Postgres::new());
    let (proxy, by_proxy) = host.behind_a_proxy();
    whoever_only_asks_needs_one(&host.server.url(), &proxy, &by_proxy);
}

#[test]
#[ignore = "needs Redis"]
fn whoever_only_asks_needs_one_connection_to_redis() {
    let host = redis(Redis::new());
    let (proxy, by_proxy) = host.behind_a_proxy();
    whoever_only_asks_needs_one(&host.server.url(), &proxy, &by_proxy);
}

#[test]
#[ignore = "needs etcd"]
fn whoever_only_asks_needs_one_connection_to_etcd() {
    let host = etcd(Etcd::new());
    let (proxy, by_proxy) = host.behind_a_proxy();
    whoever_only_asks_needs_one(&host.server.url(), &proxy, &by_proxy);
}

/// Ten idle replicas are no burden to a small server: one leads and four wait, and each has so many connections.
fn replicas_have(url: &str, service: &str, options: &[&str], each: usize, connections: impl Fn() -> usize) {
    let replica = || {
        let command = ["--ttl=5s", "--", "sh", "-c", "echo up; exec sleep 100"];
        Running::start(on(url, &[&["elect", service], options, &command].concat()))
    };
    let mut leader = replica();
    leader.expect_line("up");
    let candidates: Vec<_> = (0..4).map(|_| replica()).collect();
    let in_line = || status(url, service)["candidates"].as_array().map(Vec::len);
    eventually("all are in line", || in_line() == Some(4));
    eventually("no more connections than that", || connections() == 5 * each);
    // However the news come, somebody follows.
    leader.signal(Signal::TERM);
    assert_eq!(leader.code(), 0);
    eventually("another one leads", || status(url, service)["state"] == "held" && in_line() == Some(3));
    eventually("no more connections than before", || connections() == 4 * each);
    drop(candidates);
    eventually("they are gone", || connections() == 0);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn whoever_waits_or_leads_needs_two_connections_to_postgresql_and_one_if_asked_for() {
    let host = postgres(Postgres::new());
    let count = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'leasehold'";
    for (parameter, service, options, each) in
        [("", "a", &[][..], 2), ("?connections=1", "b", &[], 1), ("", "c", &["--crash-witness"], 3)]
    {
        let url = [&host.server.url(), parameter].concat();
        replicas_have(&url, service, options, each, || host.server.sql(count).parse().unwrap());
    }
}

#[test]
#[ignore = "needs Redis"]
fn whoever_waits_or_leads_needs_two_connections_to_redis() {
    let host = redis(Redis::new());
    for (service, options, each) in [("a", &[][..], 2), ("b", &["--crash-witness"], 3)] {
        // But for the one that asks.
        let others = || host.server.cli(&["CLIENT", "LIST"]).text().lines().count() - 1;
        replicas_have(&host.server.url(), service, options, each, others);
    }
}

#[test]
#[ignore = "needs etcd"]
fn whoever_waits_or_leads_needs_one_connection_to_etcd() {
    let host = etcd(Etcd::new());
    let (proxy, by_proxy) = host.behind_a_proxy();
    let command = ["elect", "service", "--ttl=5s", "--", "sh", "-c", "echo up; exec sleep 100"];
    let leader = Running::start(on(&by_proxy, &command));
    leader.expect_line("up");
    let candidate = Running::start(on(&by_proxy, &command));
    let url = host.server.url();
    eventually("it is in line", || status(&url, "service")["candidates"].as_array().map(Vec::len) == Some(1));
    leader.signal(Signal::TERM);
    candidate.expect_line("up");
    assert_eq!(proxy.connections(), 2);
}
