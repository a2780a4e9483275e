//! A real server that gives each lease its full ttl again after an outage.

use leasehold::{
    HoldError, Node,
    store::{EndReason, LeaseState},
};
use leasehold_testkit::{
    Proxy,
    conformance::lease,
    etcd::Etcd,
    faults::Direction,
    steps::{ok, poll},
};
use std::{future::pending, time::Duration};
use tokio::{sync::Barrier, time::sleep};

const TTL: Duration = Duration::from_secs(12);

#[tokio::test]
#[ignore = "needs etcd"]
async fn extended_a_lease_that_etcd_restores_after_a_long_outage_is_released() {
    let mut server = Etcd::new().start().await.unwrap();
    let node = Node::connect(&server.url()).await.unwrap();
    let hold = node.lease("l").ttl(TTL).hold_scoped(async |_| {
        server.kill().await;
        pending::<()>().await;
        ok(())
    });
    assert!(matches!(hold.await, Err(HoldError::Lost(_))));
    // The outage lasts until the lease has expired by the node's clock, even if that counts from the release.
    sleep(TTL).await;
    server.restart().await.unwrap();
    let record = poll("the lease is vacant", async || {
        node.store().inspect(&lease("l")).await.ok().filter(|record| record.state == LeaseState::Vacant)
    });
    assert_eq!(record.await.predecessor.end_reason(), EndReason::Released);
}

/// A renewal takes two round trips, and so outlasts the trust with which it was sent.
#[tokio::test]
#[ignore = "needs etcd"]
async fn extended_slow_answers_cost_a_node_no_lease_before_its_real_deadline() {
    let server = Etcd::new().start().await.unwrap();
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let node = Node::connect(&format!("etcd://{}", proxy.addr())).await.unwrap();
    let both_held = Barrier::new(2);
    let work = |_| async {
        both_held.wait().await;
        proxy.latency(Direction::Down, TTL / 4);
        sleep(TTL * 3).await;
        proxy.heal();
        ok(())
    };
    let exclusive = node.lease("exclusive").ttl(TTL).hold_scoped(work);
    let shared = node.lease("shared").ttl(TTL).shared().hold_scoped(work);
    tokio::try_join!(exclusive, shared).map(drop).unwrap();
}
