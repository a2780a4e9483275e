//! PostgreSQL answers, but has lost its standby, or takes no new connection.

use crate::{
    cluster::{Cluster, Database, MINUTE, SECOND, add, items},
    failures::logs::Warnings,
};
use futures_util::future::join_all;
use leasehold_entity::Storage;
use leasehold_testkit::{
    Proxy,
    postgres::{Postgres, PostgresServer},
    steps::eventually,
};

const WAITING_COMMITS: &str =
    "FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE '%commit\\_%'";

/// Promotes a standby. The former primary goes on, but its commits wait for a standby that never comes.
async fn promote_standby(cluster: &Cluster) -> PostgresServer {
    cluster.until("SELECT count(*) FROM @owner WHERE fence = 0", "0").await;
    let standby = Postgres::new().standby_of(cluster.server()).start().await.unwrap();
    standby.catch_up_with(cluster.server()).await;
    standby.promote();
    cluster.sql("ALTER SYSTEM SET synchronous_standby_names = 'missing'");
    cluster.sql("SELECT pg_reload_conf()");

    // The setting reaches commits through another process of the server.
    let mut writer = cluster.connect();
    let write = async {
        loop {
            writer.sql("SELECT pg_logical_emit_message(true, 'test', '')").await;
        }
    };
    let waits = "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    tokio::select! {
        () = write => {}
        () = cluster.until(waits, "t") => {}
    }
    standby
}

#[tokio::test]
async fn extended_a_replica_whose_commits_are_never_confirmed_hands_its_shards_over() {
    let cluster = Cluster::postgres().await;
    let a = cluster.replica("a").await;
    let standby = promote_standby(&cluster).await;
    let storage = Storage::connect(&standby.url()).await.unwrap();
    let b = cluster.serve(cluster.node("b").await, &storage, |host| host).await;

    let carts: Vec<_> = (0..8).map(|n| b.carts.key(n.to_string()).timeout(MINUTE)).collect();
    let results = join_all(carts.iter().map(|cart| add(cart, "tea"))).await;
    assert!(results.iter().all(|result| *result == Ok(1)), "I19: {results:?}");
    eventually("a leads nothing", async || a.shards.leading().is_empty()).await;
}

#[tokio::test]
async fn a_commit_that_only_the_former_primary_has_is_sent_again_and_not_reported_as_lost() {
    let mut cluster = Cluster::postgres().await;
    let (warnings, _captured) = Warnings::capture();
    // The standby does not exist yet, so the address has a port for it that a relay fills later.
    let relay = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let hosts = format!("{},{}", cluster.server().addr(), relay.local_addr().unwrap());
    let storage = Storage::install(&format!("postgres://postgres@{hosts}/postgres")).await.unwrap();
    let a = cluster.serve(cluster.node("a").await, &storage, |host| host).await;
    let ada = a.carts.key("ada").timeout(MINUTE);
    add(&ada, "tea").await.unwrap();
    let standby = promote_standby(&cluster).await;

    let fail_over = async {
        // A commit that stops waiting stays on this server. The next request finds it, and waits in turn.
        let mut connection = cluster.connect();
        cluster.until(&format!("SELECT count(*) {WAITING_COMMITS}"), "1").await;
        let since =
            connection.sql(&format!("SELECT query_start, pg_cancel_backend(pid) {WAITING_COMMITS}")).await;
        let since = since.trim_end_matches("|t");
        cluster
            .until(&format!("SELECT count(*) > 0 {WAITING_COMMITS} AND query_start > '{since}'"), "t")
            .await;
        let Database::Postgres(primary) = &mut cluster.database else { unreachable!() };
        primary.kill().await;
        loop {
            let (mut client, _) = relay.accept().await.unwrap();
            let mut server = tokio::net::TcpStream::connect(standby.addr()).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    };
    tokio::select! {
        result = add(&ada, "milk") => assert_eq!(result, Ok(2), "I15"),
        () = fail_over => {}
    }
    let messages = warnings.values("message");
    assert!(!messages.iter().any(|message| message.contains("has lost commits")), "{messages:?}");
}

#[tokio::test]
async fn one_open_connection_serves_all_requests_while_no_other_can_be_opened() {
    let cluster = Cluster::postgres().await;
    let proxy = Proxy::start(cluster.server().addr()).await.unwrap();
    let storage = Storage::install(&cluster.server().url_at(proxy.addr())).await.unwrap();
    proxy.refuse();
    let a = cluster.serve(cluster.node("a").await, &storage, |host| host.max_cached(0)).await;
    let ada = a.carts.key("ada").timeout(20 * SECOND);
    assert_eq!((add(&ada, "tea").await, add(&ada, "milk").await), (Ok(1), Ok(2)));
    assert_eq!(items(&ada).await, ["tea", "milk"]);
}
