//! The stores that `processes` leaves out.

use crate::{
    cluster::{Cluster, MINUTE, proxy},
    counter::add,
    subscriptions::expect,
};
use leasehold::Node;
use leasehold_service::Transport;
use leasehold_testkit::{
    consul::Consul, etcd::Etcd, kubernetes::KubernetesServer, s3::S3, zookeeper::ZooKeeper,
};

async fn a_caller_finds_the_leader_and_its_successor(url: &str) {
    let (cluster, node) = (Cluster::new(), async || Node::connect(url).await.unwrap());
    let a = cluster.serve(node().await, Transport::loopback(), |n| n).await;
    let _b = cluster.serve(node().await, Transport::loopback(), |n| n).await;
    let counter = proxy(&node().await, Transport::loopback()).await.timeout(MINUTE);
    let mut events = counter.subscribe().await.unwrap();
    assert_eq!(counter.call(add(1)).await, Ok(1));
    expect(&mut events, 1..=1).await;
    let _ = a.node.shutdown(MINUTE).await;
    assert_eq!(counter.call(add(2)).await, Ok(2));
    expect(&mut events, 2..=2).await;
}

#[tokio::test]
async fn etcd() {
    let server = Etcd::new().start().await.unwrap();
    a_caller_finds_the_leader_and_its_successor(&server.url()).await;
}

#[tokio::test]
async fn consul() {
    let server = Consul::new().start().await.unwrap();
    a_caller_finds_the_leader_and_its_successor(&server.url()).await;
}

#[tokio::test]
async fn zookeeper() {
    let server = ZooKeeper::new().start().await.unwrap();
    a_caller_finds_the_leader_and_its_successor(&server.url()).await;
}

#[tokio::test]
async fn kubernetes() {
    let server = KubernetesServer::start().unwrap();
    a_caller_finds_the_leader_and_its_successor(&server.url()).await;
}

#[tokio::test]
async fn bucket() {
    let server = S3::start().await.unwrap();
    a_caller_finds_the_leader_and_its_successor(&server.address()).await;
}
