//! How many requests and round trips a store needs, as the server counts them.

use crate::common::{lease, open_at, release, win};
use leasehold_core::{LeaseState, LeaseStore, Scope};
use leasehold_testkit::{etcd::EtcdServer, steps::until};
use std::{
    io::{Read, Write},
    net::TcpStream,
};

/// How many calls of this gRPC method have reached the server.
fn calls(server: &EtcdServer, method: &str) -> u64 {
    let mut stream = TcpStream::connect(server.addr()).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    let mut metrics = String::new();
    stream.read_to_string(&mut metrics).unwrap();
    let counter = format!("grpc_server_started_total{{grpc_method=\"{method}\"");
    let line = metrics.lines().find(|line| line.starts_with(&counter)).unwrap();
    line.rsplit_once(' ').unwrap().1.parse().unwrap()
}

pub(crate) async fn a_watcher_reads_nothing_after_a_release(server: &EtcdServer) {
    let holder = open_at(server, "herd").await;
    let watcher = open_at(server, "herd").await;
    let mut claim = win(&holder, "feed").await.claim;
    let mut watch = watcher.watch(Scope::Names(vec![lease("feed")])).await.unwrap();
    let before = calls(server, "Range");
    for _ in 0..10 {
        release(&holder, &claim).await;
        until(&mut watch, |record| record.state == LeaseState::Vacant).await;
        claim = win(&holder, "feed").await.claim;
        until(&mut watch, |record| record.claim() == Some(&claim)).await;
    }
    // The holder reads once for each grant. A stall may repeat a read.
    let reads = calls(server, "Range") - before;
    assert!(reads < 15, "{reads} reads for 10 terms");
}
