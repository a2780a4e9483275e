//! Certificates that are renewed on disk.

use super::servers::{etcd, on, postgres, redis, status};
use crate::launch::{Running, eventually};
use leasehold_testkit::{
    etcd::Etcd,
    postgres::Postgres,
    redis::{Cluster, Redis},
    server::Certificates,
};
use tokio::runtime::Runtime;

/// Another authority signs for the server and for us, while a replica leads. All connections end with the server, and the lease is
/// renewed on new ones.
fn a_leader_outlives_its_certificates(url: &str, files: &Certificates, restart: impl FnOnce()) {
    let elect = ["elect", "service", "--ttl=15s", "--log=debug", "--", "sh", "-c", "echo up; exec sleep 100"];
    let mut leader = on(url, &elect);
    // The `redis` crate parses the system's authorities for each attempt to connect, which starves a debug build on a busy machine.
    leader.env("SSL_CERT_FILE", &files.ca).env_remove("SSL_CERT_DIR");
    let leader = Running::start(leader);
    leader.expect_line("up");
    let fence = status(url, "service")["fence"].clone();
    files.replace();
    restart();
    // What is left of a lease grows by a renewal alone.
    let mut least = u64::MAX;
    eventually("the lease is renewed", || {
        let lease = status(url, "service");
        assert_eq!((&lease["state"], &lease["fence"]), (&"held".into(), &fence));
        let left = lease["remaining_ms"].as_u64().unwrap();
        least = least.min(left);
        left > least
    });
}

#[test]
#[ignore = "needs PostgreSQL"]
fn certificates_that_were_replaced_on_disk_are_used_by_the_next_connection_to_postgresql() {
    let mut host = postgres(Postgres::new().tls());
    let (url, files) = (host.server.url(), host.server.certificates());
    a_leader_outlives_its_certificates(&url, &files, || {
        host.runtime.block_on(host.server.restart()).unwrap();
    });
}

#[test]
#[ignore = "needs Redis"]
fn certificates_that_were_replaced_on_disk_are_used_by_the_next_connection_to_redis() {
    let mut host = redis(Redis::new().tls().appendonly("always"));
    let (url, files) = (host.server.url(), host.server.certificates());
    a_leader_outlives_its_certificates(&url, &files, || {
        host.runtime.block_on(host.server.restart()).unwrap();
    });
}

#[test]
#[ignore = "needs etcd"]
fn certificates_that_were_replaced_on_disk_are_used_by_the_next_connection_to_etcd() {
    let mut host = etcd(Etcd::new().tls());
    let (url, files) = (host.server.url(), host.server.certificates());
    a_leader_outlives_its_certificates(&url, &files, || {
        host.runtime.block_on(host.server.restart()).unwrap();
    });
}

/// Its client connects to the nodes by itself.
#[test]
#[ignore = "needs Redis"]
fn certificates_that_were_replaced_on_disk_are_used_by_the_next_connections_to_a_cluster() {
    let runtime = Runtime::new().unwrap();
    let cluster = runtime.block_on(Cluster::start_with_tls()).unwrap();
    let files = cluster.certificates().unwrap();
    a_leader_outlives_its_certificates(&cluster.url(), &files, || {
        for node in &cluster.nodes {
            // It reads all of its files again when one is named.
            node.cli(&["CONFIG", "SET", "tls-ca-cert-file", &files.ca.display().to_string()]);
            for kind in ["normal", "pubsub"] {
                node.try_cli(&["CLIENT", "KILL", "TYPE", kind]).ok();
            }
        }
    });
}
