//! Telemetry with nodes on the paused clock, and its page as Prometheus reads it.

use leasehold::{Election, MemoryStore, Node, NodeBuilder, Position, store::TestWallClock};
use leasehold_otel::{Setup, Telemetry};
use leasehold_testkit::{
    Faults, FaultyStore, RuntimeClock,
    steps::{PATIENCE, within},
};
use std::{
    io::{Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    sync::Arc,
    time::{Duration, SystemTime},
};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// Any free port of this host.
pub(crate) const ANY: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// The status and the text of a page. It blocks its thread, and with it a runtime that has no other.
pub(crate) fn scrape(address: SocketAddr, path: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

/// The value of a series; its labels as they stand between the braces, in any order.
pub(crate) fn value(page: &str, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
    page.lines().find_map(|line| {
        let (series, value) = line.rsplit_once(' ')?;
        let (found, written) = series.split_once('{').unwrap_or((series, ""));
        let has = |(key, value): &(&str, &str)| written.contains(&format!("{key}=\"{value}\""));
        (found == name && labels.iter().all(has)).then(|| value.parse().ok())?
    })
}

/// Telemetry and a memory store, both on the clock of the test's runtime.
///
/// End the telemetry with `shutdown_blocking`: a paused clock would race ahead while the test awaits another thread.
pub(crate) struct Rig {
    pub(crate) telemetry: Telemetry,
    pub(crate) store: MemoryStore,
    clock: Arc<RuntimeClock>,
    wall: Arc<TestWallClock>,
}

impl Rig {
    pub(crate) fn start(setup: Setup) -> Self {
        let clock = Arc::new(RuntimeClock::current());
        let wall = Arc::new(TestWallClock::starting_at(SystemTime::UNIX_EPOCH + 1_767_225_600 * SECOND));
        let telemetry = setup.clock(clock.clone()).start().unwrap();
        Self { telemetry, store: MemoryStore::new(clock.clone()), clock, wall }
    }

    /// With nothing but a page.
    pub(crate) fn with_page() -> Self {
        Self::start(Telemetry::builder("test").prometheus(ANY))
    }

    pub(crate) fn builder(&self) -> NodeBuilder {
        let node = self.telemetry.observe(Node::builder(Arc::new(self.store.clone())));
        node.clock(self.clock.clone()).wall_clock(self.wall.clone())
    }

    pub(crate) async fn node(&self, id: &str) -> Node {
        self.builder().replica(id).start().await.unwrap()
    }

    /// A node whose own way to the store can fail.
    pub(crate) async fn faulty_node(&self, id: &str) -> (Node, Faults) {
        let (store, faults) = FaultyStore::new(Arc::new(self.store.clone()));
        let node = self.telemetry.observe(Node::builder(store)).clock(self.clock.clone());
        (node.replica(id).start().await.unwrap(), faults)
    }

    pub(crate) fn page(&self) -> SocketAddr {
        self.telemetry.metrics_address().unwrap()
    }

    /// The metrics after the nodes have run for this long.
    pub(crate) async fn metrics_after(&self, time: Duration) -> String {
        tokio::time::sleep(time).await;
        scrape(self.page(), "/metrics").1
    }
}

pub(crate) async fn leads(election: &Election) {
    within(election.position().wait_for(|position| matches!(position, Position::Leading(_)))).await.unwrap();
}
