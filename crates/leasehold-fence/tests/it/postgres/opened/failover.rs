//! What a term has read after a doubt survives a failover to a synchronous standby.

use super::{
    clients::Db,
    stage::{RECORDS, acquire, create_table, url},
};
use crate::postgres::support::{Adapter, server, within};
use leasehold::Node;
use leasehold_testkit::{postgres::Postgres, steps::eventually};
use std::net::SocketAddr;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
};

const UNCONFIRMED: &str = "FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = 'app'";

on_each_client!(a_commit_that_only_the_primary_has_is_never_read);

/// Forwards each new connection to the current target, like the address of a managed database.
async fn forward(listener: TcpListener, target: watch::Receiver<SocketAddr>) {
    while let Ok((mut client, _)) = listener.accept().await {
        let addr = *target.borrow();
        tokio::spawn(
            async move { copy_bidirectional(&mut client, &mut TcpStream::connect(addr).await?).await },
        );
    }
}

async fn a_commit_that_only_the_primary_has_is_never_read(adapter: Adapter) {
    let mut primary = server().await;
    create_table(&primary);
    let mut standby = Postgres::new().standby_of(&primary).start().await.unwrap();
    primary.sql("ALTER SYSTEM SET synchronous_standby_names = '*'");
    primary.sql("SELECT pg_reload_conf()");
    primary.until("SELECT sync_state FROM pg_stat_replication", "sync").await;
    // Commits wait only once the checkpointer has read the setting.
    primary.sql("CHECKPOINT");
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let db = Db::new(adapter, &url(listener.local_addr().unwrap()), 2);
    let target = watch::Sender::new(primary.addr());
    tokio::spawn(forward(listener, target.subscribe()));
    let node = Node::connect("memory:").await.unwrap();
    let guard = acquire(&node).await;
    let ledger = db.open(guard.term()).await.unwrap();
    ledger.append(0).await.unwrap();

    standby.stop().await;
    let waiting = format!("SELECT count(*) {UNCONFIRMED}");
    let (result, ()) = tokio::join!(ledger.append(0), async {
        primary.until(&waiting, "1").await;
        primary.sql(&format!("SELECT pg_terminate_backend(pid, 60000) {UNCONFIRMED}"));
    });
    result.unwrap_err();
    assert_eq!(primary.sql(RECORDS), "1 2");
    tokio::select! {
        result = ledger.begin() => panic!("a record that the standby lacks can be read: {result:?}"),
        () = primary.until(&waiting, "1") => {}
    }

    primary.kill().await;
    standby.restart().await.unwrap();
    target.send_replace(standby.addr());
    assert!(db.probe().await.unwrap_err().is_unknown(), "a standby is of no use");
    eventually("a probe that names the standby", async || {
        db.probe().await.unwrap_err().to_string().contains("the server is a standby")
    })
    .await;
    standby.promote();
    assert_eq!(within(ledger.begin()).await.unwrap().sql(RECORDS).await.unwrap(), "1");
    ledger.append(0).await.unwrap();
    assert_eq!(standby.sql(RECORDS), "1 2");
}
