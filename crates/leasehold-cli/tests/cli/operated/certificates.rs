//! Certificates that are renewed on disk.

use crate::{
    launch::{RENEWALS, Running, block_on, on, status},
    postgres,
};
use leasehold_testkit::{
    etcd::{Etcd, EtcdServer},
    postgres::{Postgres, PostgresServer},
    redis::{Cluster, Redis, RedisServer},
    server::{Certificates, Server},
};
use std::ops::DerefMut;

#[test]
#[ignore = "needs PostgreSQL"]
fn the_next_connection_to_postgres_uses_replaced_certificates() {
    across_a_restart(postgres::migrated(Postgres::new().tls()), PostgresServer::url);
}

#[test]
#[ignore = "needs Redis"]
fn the_next_connection_to_redis_uses_replaced_certificates() {
    across_a_restart(block_on(Redis::new().tls().appendonly("always").start()).unwrap(), RedisServer::url);
}

#[test]
#[ignore = "needs etcd"]
fn the_next_connection_to_etcd_uses_replaced_certificates() {
    across_a_restart(block_on(Etcd::new().tls().start()).unwrap(), EtcdServer::url);
}

fn across_a_restart<S: DerefMut<Target = Server>>(mut server: S, url: fn(&S) -> String) {
    a_leader_outlives_its_certificates(&url(&server), &server.certificates(), || {
        block_on(server.restart()).unwrap();
    });
}

/// Another authority signs for the server and for us, while a replica leads. All connections end with the server, and the lease is
/// renewed on new ones.
fn a_leader_outlives_its_certificates(url: &str, files: &Certificates, restart: impl FnOnce()) {
    let script = ["--", "sh", "-c", "echo $LEASEHOLD_FENCE; exec sleep 100"];
    // The test waits a third of the ttl for a renewal.
    let mut leader = on(url, &[&["elect", "service", "--ttl=60s"][..], &RENEWALS, &script].concat());
    // The `redis` crate parses the system's authorities for each attempt to connect, which starves a debug build on a busy machine.
    leader.env("SSL_CERT_FILE", &files.ca).env_remove("SSL_CERT_DIR");
    let mut leader = Running::start(leader);
    let fence: u64 = leader.line().parse().unwrap();
    files.replace();
    restart();
    leader.expect_renewal();
    let lease = status(url, "service");
    assert_eq!((&lease["state"], &lease["fence"]), (&"held".into(), &fence.into()));
}

/// Its client connects to the nodes by itself.
#[test]
#[ignore = "needs Redis"]
fn the_next_connection_to_a_redis_cluster_uses_replaced_certificates() {
    let cluster = block_on(Cluster::start_with_tls()).unwrap();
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
