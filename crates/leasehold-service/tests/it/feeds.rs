//! Loops that publish, and wait for their subscribers.

use crate::cluster::{ANY_PORT, Cluster, MINUTE, SECOND};
use leasehold::{Node, Stopped, Term};
use leasehold_service::{CallError, Gap, Network, Publisher, Reason, Subscription, Transport, protocol};
use leasehold_testkit::steps::{TTL, within};
use std::{future::pending, ops::Range, time::Duration};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

#[derive(serde::Serialize, serde::Deserialize)]
struct Feed;
protocol!(Feed, name = "feed", event = String);

/// Its buffers hold about a hundred events.
async fn network(node: &Node, transport: Transport) -> Network {
    Network::builder(node, transport).listen(ANY_PORT).event_buffer_bytes(100 << 10).start().await.unwrap()
}

async fn publish(publisher: &Publisher<Feed>, numbers: Range<u32>) {
    for number in numbers {
        publisher.publish_within(&format!("{number:1000}"), MINUTE).await.unwrap();
    }
}

async fn expect(events: &mut Subscription<String>, numbers: Range<u32>, pause: Duration) {
    for number in numbers {
        assert_eq!(events.recv().await.unwrap().value.trim().parse(), Ok(number));
        if !pause.is_zero() {
            sleep(pause).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_subscriber_misses_nothing_and_a_stuck_one_is_waited_for_once() {
    let node = Cluster::new().node("a").await;
    let (network, (sender, mut terms)) =
        (network(&node, Transport::in_process()).await, mpsc::unbounded_channel());
    let work = move |term: Term, publisher: Publisher<Feed>| {
        sender.send(publisher).unwrap();
        async move { _ = term.quiescing().await }
    };
    let _election = network.serve_events(node.election("feed").ttl(TTL), work).await.unwrap();
    let (feed, publisher) = (network.proxy::<Feed>("feed").unwrap(), terms.recv().await.unwrap());
    assert!(matches!(feed.cast(Feed).await, Err(CallError::NotDelivered(Reason::Malformed(_)))));

    let (mut events, began) = (feed.subscribe().await.unwrap(), Instant::now());
    let published = async {
        publish(&publisher, 0..1000).await;
        began.elapsed()
    };
    let (took, ()) = tokio::join!(published, expect(&mut events, 0..1000, SECOND / 10));
    assert!(took > 60 * SECOND, "the publisher has gone at the subscriber's pace");

    let (mut stuck, began) = (feed.subscribe().await.unwrap(), Instant::now());
    tokio::join!(publish(&publisher, 0..1000), expect(&mut events, 0..1000, Duration::ZERO));
    assert!((MINUTE / 2..MINUTE).contains(&began.elapsed()));
    assert_eq!(stuck.recv().await, Err(Gap::Lagged));

    drop((events, stuck));
    let began = Instant::now();
    publish(&publisher, 0..1000).await;
    assert!(began.elapsed() < SECOND, "nobody is left to wait for");
    assert_eq!(node.shutdown(MINUTE).await, Stopped::Clean);
    publisher.publish_within(&String::new(), MINUTE).await.unwrap_err();
}

#[tokio::test]
async fn a_backlog_of_many_buffers_crosses_a_connection_without_a_gap() {
    let (cluster, (sender, mut terms)) = (Cluster::new(), mpsc::unbounded_channel());
    let (node, caller) = (cluster.node("a").await, cluster.node("caller").await);
    let work = move |_, _, publisher: Publisher<Feed>| {
        sender.send(publisher).unwrap();
        pending::<()>()
    };
    let shards = node.shards("feed", 1).settle(Duration::ZERO);
    let _shards = network(&node, Transport::loopback()).await.serve_shard_events(shards, work).await.unwrap();
    let feed = network(&caller, Transport::loopback()).await.sharded::<Feed>("feed", 1).unwrap();
    let (mut events, publisher) = (feed.key("").subscribe().await.unwrap(), terms.recv().await.unwrap());
    within(async {
        tokio::join!(publish(&publisher, 0..2000), expect(&mut events, 0..2000, Duration::ZERO))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_stuck_subscriber_does_not_spoil_a_stop() {
    let node = Cluster::new().node("a").await;
    let network = network(&node, Transport::in_process()).await;
    let work = |term: Term, publisher: Publisher<Feed>| async move {
        while !term.is_quiescing() {
            publisher.publish_within(&"x".repeat(1000), 10 * MINUTE).await.unwrap();
            sleep(SECOND / 100).await;
        }
    };
    let election = network.serve_events(node.election("feed").ttl(TTL), work).await.unwrap();
    let _stuck = network.proxy::<Feed>("feed").unwrap().subscribe().await.unwrap();
    sleep(MINUTE).await;
    assert_eq!(election.stop(20 * SECOND).await, Stopped::Clean);
}
