//! A real server that gives each lease its full ttl again after an outage.

use leasehold::{
    HoldError, Node,
    store::{EndReason, LeaseState},
};
use leasehold_testkit::{
    conformance::lease,
    etcd::Etcd,
    steps::{ok, poll},
};
use std::{future::pending, time::Duration};
use tokio::time::sleep;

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
