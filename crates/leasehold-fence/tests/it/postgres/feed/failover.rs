//! A failover that loses commits also loses their offsets, so their records come again.

use super::stage::Stage;
use crate::postgres::support::{Adapter, Endpoint, server};
use leasehold_testkit::{postgres::Postgres, steps::eventually};

on_each_client!(a_standby_that_is_behind_gets_the_records_that_it_lacks);

async fn a_standby_that_is_behind_gets_the_records_that_it_lacks(adapter: Adapter) {
    let mut primary = server().await;
    let stage = Stage::new(&primary, adapter).await;
    let endpoint = Endpoint::start(primary.addr()).await;
    let worker = stage.worker_at(endpoint.addr);
    let _running = stage.start(&worker, 2).await;
    let Stage { streams, node: _node, .. } = stage;
    streams.add(0..2, 5).await;
    streams.assert_copied(&primary).await;

    let mut standby = Postgres::new().standby_of(&primary).start().await.unwrap();
    standby.stop().await;
    streams.add(0..2, 5).await;
    eventually("commits that only the primary has", async || worker.committed().len() == 20).await;
    primary.kill().await;
    standby.restart().await.unwrap();
    standby.promote();
    assert_eq!(standby.sql("SELECT count(*) FROM entry"), "10");
    endpoint.point_at(standby.addr());

    // The other shard stays quiet, so it has no commit that could notice the loss.
    streams.add(0..1, 5).await;
    streams.assert_copied(&standby).await;
}
