//! What a bad collector costs: its data, and never a lease.

use leasehold::{MemoryStore, Node, observe::Event};
use leasehold_otel::{Protocol, Telemetry, Undelivered, opentelemetry::metrics::MeterProvider};
use leasehold_testkit::steps::{PATIENCE, TTL, within};
use std::{
    io::Write,
    net::{Ipv4Addr, TcpListener, TcpStream},
    sync::Arc,
    thread,
    time::Duration,
};
use tokio::{net::TcpSocket, time::Instant};
use tracing_subscriber::layer::SubscriberExt;

/// The default timeout of an export. A renewal that waited for a silent collector would take this long.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_millis(10);

/// The URL of a collector that treats each connection in this way, and never closes one.
fn listening(treat: fn(&TcpStream)) -> String {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        let _open: Vec<_> = listener.incoming().flatten().inspect(treat).collect();
    });
    url
}

fn refuses(mut stream: &TcpStream) {
    stream
        .write_all(b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        .ok();
}

/// Reads nothing, and says nothing.
fn swallows(_: &TcpStream) {}

/// A message now and then.
fn drips(stream: &TcpStream) {
    let mut stream = stream.try_clone().unwrap();
    thread::spawn(move || {
        while stream.write_all(b"H").is_ok() {
            thread::sleep(Duration::from_millis(300));
        }
    });
}

/// Holds a lease through many renewals while exports fail, and returns the result of the last flush.
async fn lives_with(url: &str, protocol: Protocol) -> Result<(), Undelivered> {
    let telemetry = Telemetry::builder("test").otlp(url).protocol(protocol).every(INTERVAL).start().unwrap();
    let _subscribed =
        tracing::subscriber::set_default(tracing_subscriber::registry().with(telemetry.layer()));
    let (send, mut events) = tokio::sync::mpsc::unbounded_channel();
    let node = telemetry.observe(Node::builder(Arc::new(MemoryStore::default())));
    let node = node.observe(move |event: &Event| _ = send.send(event.what.name())).start().await.unwrap();
    let begun = Instant::now();
    let held = node.lease("feed").ttl(TTL).renew_every(INTERVAL).join_within(PATIENCE).hold(|_| async move {
        let mut renewals = 0;
        while renewals < 20 {
            let event = events.recv().await.unwrap();
            assert!(!["lost", "jeopardy"].contains(&event), "{event}");
            renewals += u32::from(event == "renewed");
        }
    });
    assert_eq!(within(held).await.unwrap().lost, None);
    assert!(begun.elapsed() < EXPORT_TIMEOUT, "the lease waited for an export");
    assert_eq!(node.shutdown(PATIENCE).await, leasehold::Stopped::Clean);
    within(telemetry.shutdown(Duration::from_millis(500))).await
}

#[tokio::test]
async fn a_collector_that_is_dead_refuses_is_slow_or_says_nothing_costs_no_lease() {
    // Bound, so that no other test gets the port, but not listening.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(crate::rig::ANY).unwrap();
    let dead = format!("http://{}", socket.local_addr().unwrap());
    for protocol in [Protocol::Http, Protocol::Grpc] {
        for (collector, url) in
            [("dead", &dead), ("refusing", &listening(refuses)), ("slow", &listening(drips))]
        {
            println!("{protocol:?}, {collector}");
            assert!(lives_with(url, protocol).await.is_err());
        }
        println!("{protocol:?}, silent");
        let ended = lives_with(&listening(swallows), protocol).await;
        assert!(matches!(ended, Err(Undelivered::InTime { .. })), "{ended:?}");
    }
}

/// The SDK stops waiting for the last metrics after five seconds, whatever time it is given.
#[tokio::test]
async fn a_flush_that_the_sdk_gives_up_is_no_success() {
    let telemetry = Telemetry::builder("test").otlp(listening(swallows)).start().unwrap();
    telemetry.meter_provider().unwrap().meter("test").u64_counter("work").build().add(1, &[]);
    let flushed = telemetry.shutdown(PATIENCE).await;
    assert!(matches!(flushed, Err(Undelivered::Failed { signal: "metrics", .. })), "{flushed:?}");
}
