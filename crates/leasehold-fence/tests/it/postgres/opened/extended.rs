//! Silent connections, and a replica that alone has lost its database.

use super::{
    clients::Db,
    stage::{LEASE, RECORDS, Stage, url},
};
use crate::postgres::support::{Adapter, server};
use leasehold::{BoxError, Node, Term};
use leasehold_testkit::steps::{TTL, count_down, eventually};
use std::time::Duration;
use tokio::time::{sleep, timeout};

on_each_client!(a_pool_full_of_silent_connections_recovers, a_replica_that_is_cut_off_gives_its_shards_away);

async fn a_pool_full_of_silent_connections_recovers(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, server.addr(), adapter).await;
    let db = stage.pool(3);
    let (_guard, ledger) = stage.open(&db).await;
    let three = async || tokio::try_join!(ledger.prepare(0), ledger.prepare(1), ledger.prepare(2));
    let (idle, dropped, committing) = three().await.unwrap();
    idle.commit().await.unwrap();
    // sqlx pings a connection that returns, and never gives up on that ping.
    #[cfg(feature = "sqlx")]
    if let Db::Sqlx(pool) = &db {
        eventually("an idle connection", async || pool.num_idle() == 1).await;
    }

    stage.proxy.forget();
    drop(dropped);
    timeout(Duration::from_millis(10), committing.commit()).await.unwrap_err();
    ledger.append(0).await.unwrap();
    three().await.expect("the pool has all its places again");
    assert_eq!(server.sql(RECORDS), "1 2");
}

async fn append_until_stopped(db: Db, shard: u32, term: Term) -> Result<(), BoxError> {
    let ledger = db.open(&term).await?;
    while !term.is_quiescing() {
        // Each attempt reads the last number again.
        let _ = ledger.append(shard).await;
        sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

async fn a_replica_that_is_cut_off_gives_its_shards_away(adapter: Adapter) {
    let server = server().await;
    let stage = Stage::new(&server, server.addr(), adapter).await;
    let store = leasehold::connect("memory:").await.unwrap();
    let join = async |db: Db| {
        let node = Node::builder(store.clone()).start().await.unwrap();
        let group = node.shards(LEASE, 8).ttl(TTL).settle(Duration::from_secs(1));
        let group =
            group.lead(move |shard, term| append_until_stopped(db.clone(), shard, term)).await.unwrap();
        (node, group)
    };
    let (_first, cut_off) = join(stage.pool(2)).await;
    let (_second, healthy) = join(Db::new(adapter, &url(server.addr()), 2)).await;
    let all_shards_write = async || {
        let now = server.session().sql("SELECT pg_current_xact_id()").await;
        server
            .until(&format!("SELECT count(DISTINCT shard) FROM record WHERE xmin::text::bigint > {now}"), "8")
            .await;
    };
    eventually("a balance", async || cut_off.leading().len() == 4 && healthy.leading().len() == 4).await;
    all_shards_write().await;

    stage.proxy.refuse();
    stage.proxy.reset();
    count_down("shards that have not moved", async || 8 - healthy.leading().len()).await;
    all_shards_write().await;

    stage.proxy.heal();
    count_down("shards that have not returned", async || cut_off.leading().len().abs_diff(4)).await;
    all_shards_write().await;
    assert_eq!(server.sql("SELECT count(*) - count(DISTINCT (shard, n)) FROM record"), "0");
}
