//! Streams on a Cluster, behind Sentinel, and on a link that falls silent.

use super::{KEY, fill, gap, read, start, stream_at};
use leasehold_fence::redis::{Connection, Stream};
use leasehold_testkit::{
    Proxy,
    redis::{Cluster, Sentinels},
    steps::{eventually, poll},
};

/// Reads again after each outage, as a consumer does.
async fn read_patiently(stream: &Stream, after: &str) -> String {
    let attempt = async || Some(read(stream, Some(after)).await).filter(|read| !read.starts_with("outage"));
    poll("an answer", attempt).await
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn one_connection_reads_all_nodes_of_a_cluster_and_follows_a_slot() {
    let cluster = Cluster::start().await.unwrap();
    let connection = Connection::from_url(&cluster.url()).unwrap();
    let mut owners = std::collections::BTreeSet::new();
    for shard in 0..8 {
        let key = format!("events:{shard}");
        let owner = cluster.owner(cluster.slot(&key));
        cluster.nodes[owner].cli(&["XADD", &key, &format!("1-{shard}"), "body", "x"]);
        assert_eq!(read(&Stream::new(connection.clone(), key), None).await, format!("1-{shard}#1"));
        owners.insert(owner);
    }
    assert_eq!(owners.len(), cluster.nodes.len());

    let stream = Stream::new(connection, KEY);
    let slot = cluster.slot(KEY);
    let from = cluster.owner(slot);
    let to = (from + 1) % cluster.nodes.len();
    let source = &cluster.nodes[from];
    let target = &cluster.nodes[to];
    fill(source, &[10, 20, 30]);
    source.cli(&["XTRIM", KEY, "MAXLEN", "1"]);
    // Only the count of all entries shows that this offset has no gap, so the count must move too.
    let assert_continues = async |when: &str| {
        assert_eq!(read_patiently(&stream, "20-0#2").await, "30-0#3", "{when}");
        assert!(read_patiently(&stream, "10-0#1").await.starts_with("gap"), "{when}");
    };

    let setslot = ["CLUSTER", "SETSLOT", &slot.to_string()];
    target.cli(&[&setslot[..], &["IMPORTING", &source.cli(&["CLUSTER", "MYID"]).text()]].concat());
    source.cli(&[&setslot[..], &["MIGRATING", &target.cli(&["CLUSTER", "MYID"]).text()]].concat());
    assert_continues("before the key has moved").await;
    source.cli(&["MIGRATE", "127.0.0.1", &target.addr().port().to_string(), KEY, "0", "60000"]);
    target.cli(&["SCRIPT", "FLUSH"]);
    assert_continues("after the key, and before the slot").await;
    cluster.move_slot(slot, from, to);
    assert_continues("after the slot").await;
}

/// Returns a deployment whose replica has the entries 10 and 20, and a stream that has read them.
async fn replicated() -> (Sentinels, Stream) {
    let deployment = Sentinels::start_pair().await.unwrap();
    fill(&deployment.servers[0], &[10, 20]);
    eventually("the replica has both", async || deployment.servers[1].cli(&["XLEN", KEY]).text() == "2")
        .await;
    let stream = stream_at(&deployment.url());
    assert_eq!(read(&stream, None).await, "10-0#1 20-0#2");
    assert_eq!(read(&stream_at(&deployment.servers[1].url()), None).await, "10-0#1 20-0#2");
    (deployment, stream)
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_stream_continues_after_a_failover() {
    let (deployment, stream) = replicated().await;
    deployment.fail_over().await;
    fill(&deployment.servers[1], &[30]);
    let answer = poll("an answer of the new primary", async || {
        Some(read_patiently(&stream, "20-0#2").await).filter(|read| !read.is_empty())
    });
    assert_eq!(answer.await, "30-0#3");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_failover_that_loses_read_entries_is_a_gap_whose_skip_repeats_nothing() {
    let (mut deployment, stream) = replicated().await;
    // A former primary takes writes until the sentinels make it a replica, which this prevents.
    deployment.servers[0].cli(&["ACL", "SETUSER", "default", "-slaveof", "-replicaof"]);
    deployment.fail_over().await;
    let former = &mut deployment.servers[0];
    fill(former, &[30]);
    assert_eq!(read(&stream_at(&former.url()), Some("20-0#2")).await, "30-0#3");
    former.kill().await;

    assert!(read_patiently(&stream, "30-0#3").await.contains("has lost its end"));
    fill(&deployment.servers[1], &[40, 50]);
    let gap = gap(&stream, "30-0#3").await;
    assert!(gap.to_string().contains("has lost its end"), "{gap}");
    assert_eq!(read(&stream, gap.skip_to()).await, "40-0#? 50-0#4");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_connection_that_falls_silent_is_replaced() {
    let (server, _) = start().await;
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let stream = stream_at(&format!("redis://{}", proxy.addr()));
    fill(&server, &[10, 20]);
    assert_eq!(read(&stream, None).await, "10-0#1 20-0#2");
    proxy.forget();
    assert!(read(&stream, Some("10-0#1")).await.starts_with("outage"));
    assert_eq!(read(&stream, Some("10-0#1")).await, "20-0#2");
    assert_eq!(proxy.connections(), 2);
}
