//! How many connections the program opens.

use crate::{
    launch::{Running, block_on, eventually, on, output, status},
    postgres,
    site::{Site, patient},
};
use leasehold_testkit::{postgres::Postgres, redis::Redis};
use rustix::process::Signal;

/// At three o'clock all hosts ask at once.
pub fn a_caller_that_only_asks_needs_one(site: &Site) {
    let _held = Running::until(site.run(site.addr, "run asked", "echo up; exec sleep 100"), "up");
    let proxy = site.proxy();
    let url = patient(&site.url(proxy.addr()));
    let (code, _, err) = output(&mut on(&url, &["run", "asked", "--try", "--", "true"]));
    assert_eq!((code, proxy.connections()), (75, 1), "{err}");
}

/// Ten idle replicas are no burden to a small server: one leads and four wait, and each has so many connections.
fn replicas_have(url: &str, service: &str, options: &[&str], each: usize, connections: impl Fn() -> usize) {
    let script = ["--", "sh", "-c", "echo up; exec sleep 100"];
    let replica = || Running::start(on(url, &[&["elect", service], options, &script].concat()));
    let mut leader = replica();
    leader.expect_line("up");
    let candidates: Vec<_> = (0..4).map(|_| replica()).collect();
    let in_line = || status(url, service)["candidates"].as_array().map(Vec::len);
    eventually("all are in line", || in_line() == Some(4));
    eventually("no more connections than that", || connections() == 5 * each);
    // A successor takes over, whether it polls or is notified.
    leader.stop();
    eventually("another one leads", || status(url, service)["state"] == "held" && in_line() == Some(3));
    eventually("no more connections than before", || connections() == 4 * each);
    drop(candidates);
    eventually("they are gone", || connections() == 0);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_replica_needs_two_connections_to_postgresql_or_one_on_request() {
    let server = postgres::migrated(Postgres::new());
    let count = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'leasehold'";
    for (parameter, service, options, each) in
        [("", "a", &[][..], 2), ("?connections=1", "b", &[], 1), ("", "c", &["--crash-witness"], 3)]
    {
        let url = patient(&[&server.url(), parameter].concat());
        replicas_have(&url, service, options, each, || server.sql(count).parse().unwrap());
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_replica_needs_two_connections_to_redis() {
    let server = block_on(Redis::new().start()).unwrap();
    for (service, options, each) in [("a", &[][..], 2), ("b", &["--crash-witness"], 3)] {
        // Without the connection of this query.
        let others = || server.cli(&["CLIENT", "LIST"]).text().lines().count() - 1;
        replicas_have(&patient(&server.url()), service, options, each, others);
    }
}

pub fn a_replica_needs_one_to_etcd(site: &Site) {
    let proxy = site.proxy();
    let url = patient(&site.url(proxy.addr()));
    let replica =
        || Running::start(on(&url, &["elect", "counted", "--", "sh", "-c", "echo up; exec sleep 100"]));
    let leader = replica();
    leader.expect_line("up");
    let (candidate, direct) = (replica(), site.url(site.addr));
    eventually("it is in line", || {
        status(&direct, "counted")["candidates"].as_array().map(Vec::len) == Some(1)
    });
    leader.signal(Signal::TERM);
    candidate.expect_line("up");
    assert_eq!(proxy.connections(), 2);
}
