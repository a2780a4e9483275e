//! The connections of the crate `redis`, under cuts, outages and redirections.

use super::{LIST, Setup, list, open};
use crate::{holder::Holder, redis::connect};
use leasehold_core::{
    FencedError,
    resource::{Access, Resource},
};
use leasehold_fence::redis::{Database, FencedScript, Opened};
use leasehold_testkit::{
    faults::{Framing, Proxy},
    redis::{Cluster, Redis},
    steps::{eventually, within},
};
use redis::{
    aio::{ConnectionLike, ConnectionManager, ConnectionManagerConfig},
    cluster::{ClusterClient, NodeAddress},
};
use std::{net::SocketAddr, time::Duration};

async fn manager(addr: SocketAddr) -> ConnectionManager {
    let config = ConnectionManagerConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None)
        .set_number_of_retries(0);
    let client = redis::Client::open(format!("redis://{addr}")).unwrap();
    client.get_connection_manager_with_config(config).await.unwrap()
}

/// Appends the numbers up to `last` together with an offset, and returns how many writes were unknown.
async fn append_up_to(data: &Opened<impl ConnectionLike + Clone + Send + Sync + 'static>, last: u64) -> u64 {
    let append =
        FencedScript::new("redis.call('RPUSH', KEYS[1], ARGV[1]) redis.call('SET', KEYS[2], ARGV[1])");
    let mut unknown = 0;
    loop {
        let offset = within(data.get::<Option<u64>>("{d}:offset")).await.unwrap().unwrap_or(0);
        if offset == last {
            return unknown;
        }
        if let Err(error) = within(data.run(&append, &[LIST, "{d}:offset"], &[offset + 1])).await {
            assert!(error.is_unknown(), "{error}");
            unknown += 1;
        }
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn cuts_neither_lose_nor_double_a_record() {
    let Setup { server, holder, .. } = Setup::new().await;
    let proxy = Proxy::framed(server.addr(), Framing::Resp).await.unwrap();
    let data = open(&holder, manager(proxy.addr()).await).await;
    for round in 1..=5 {
        proxy.lose_reply_to(1, LIST);
        assert!(append_up_to(&data, 4 * round - 2).await > 0);
        proxy.cut_after(1, LIST);
        append_up_to(&data, 4 * round).await;
    }
    assert_eq!(list(&server), Vec::from_iter(1..=20));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_term_waits_out_an_outage() {
    let mut server = Redis::new().appendonly("always").start().await.unwrap();
    let holder = Holder::with_token(1).await;
    let connection = manager(server.addr()).await;
    let database = Database::new(connection.clone());
    let data = open(&holder, connection).await;
    append_up_to(&data, 2).await;
    server.kill().await;
    assert!(data.list_push(LIST, 99).await.unwrap_err().is_unknown());
    for _ in 0..3 {
        assert!(database.probe().await.unwrap_err().is_unknown());
    }
    tokio::join!(append_up_to(&data, 4), async { server.restart().await.unwrap() });
    assert_eq!(list(&server), [1, 2, 3, 4]);
    database.probe().await.unwrap();
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_connection_that_never_reconnects_fails_with_the_remedy() {
    let Setup { server, holder, .. } = Setup::new().await;
    let data = open(&holder, connect(&server.url()).await).await;
    server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    let error = within(data.get::<Option<u64>>("{d}:s")).await.unwrap_err();
    assert!(error.to_string().contains("use a ConnectionManager"), "{error}");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_read_waits_while_its_server_is_a_replica() {
    let Setup { server, holder, .. } = Setup::new().await;
    let data = open(&holder, manager(server.addr()).await).await;
    data.set("{d}:s", "lagging").await.unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    server.cli(&["REPLICAOF", "127.0.0.1", &silent.local_addr().unwrap().port().to_string()]);
    let mut read = Box::pin(data.get::<String>("{d}:s"));
    let is_refused = async || server.cli(&["INFO", "errorstats"]).text().contains("READONLY");
    tokio::select! {
        value = &mut read => panic!("a replica has answered {value:?}"),
        () = eventually("the read is refused", is_refused) => {}
    }
    let mut promote = redis::pipe();
    promote.cmd("REPLICAOF").arg("NO").arg("ONE").set("{d}:s", "current");
    promote.exec_async(&mut connect(&server.url()).await).await.unwrap();
    assert_eq!(within(read).await.unwrap(), "current");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_cluster_applies_each_write_once() {
    let cluster = Cluster::start().await.unwrap();
    let slot = cluster.slot(LIST);
    let owner = cluster.owner(slot);
    let other = (owner + 1) % cluster.nodes.len();
    let proxy = Proxy::framed(cluster.nodes[owner].addr(), Framing::Resp).await.unwrap();
    let address = |addr: SocketAddr| NodeAddress::new(addr.ip().to_string(), addr.port());
    let client = ClusterClient::builder([format!("redis://{}", cluster.nodes[other].addr())])
        .node_address_map([(address(cluster.nodes[owner].addr()), address(proxy.addr()))].into())
        .connection_timeout(Duration::from_secs(60))
        .response_timeout(Duration::from_secs(60));
    let holder = Holder::with_token(1).await;
    let data = open(&holder, client.build().unwrap().get_async_connection().await.unwrap()).await;
    append_up_to(&data, 1).await;

    // The client sends this write again by itself.
    proxy.lose_reply_to(1, LIST);
    append_up_to(&data, 3).await;
    assert_eq!(proxy.broken(), 1);
    cluster.move_slot(slot, owner, other);
    append_up_to(&data, 5).await;
    assert_eq!(list(&cluster.nodes[other]), [1, 2, 3, 4, 5]);

    let error = data.set("without a tag", 1).await.unwrap_err();
    assert!(
        matches!(error, FencedError::Failed(_)) && error.to_string().contains("same hash tag"),
        "{error}"
    );
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_former_primary_fails_the_probe() {
    struct Probed(Database<ConnectionManager>);

    impl Resource for Probed {
        type Handle = Database<ConnectionManager>;

        async fn open(&self, access: Access) -> Result<Self::Handle, FencedError> {
            self.0.open(access).await.map(|_| self.0.clone())
        }
    }

    let Setup { server, holder, .. } = Setup::new().await;
    let database =
        holder.term().open("d", Probed(Database::new(manager(server.addr()).await))).await.unwrap();
    database.probe().await.unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    server.cli(&["REPLICAOF", "127.0.0.1", &silent.local_addr().unwrap().port().to_string()]);
    assert!(database.probe().await.unwrap_err().is_unknown());
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_full_server_refuses_new_data_and_lets_the_next_term_delete() {
    let Setup { server, data, holder: _holder, .. } = Setup::new().await;
    data.list_push(LIST, 1).await.unwrap();
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    assert!(matches!(data.list_push(LIST, 2).await, Err(FencedError::Failed(_))));
    let next = Holder::with_token(2).await;
    let data = open(&next, manager(server.addr()).await).await;
    assert!(within(data.delete(LIST)).await.unwrap());
}
