//! Ten nodes share a narrow link to a real server, and get more calls than it can carry.

use leasehold::Node;
use leasehold_tests::{Backend, Site};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::{Instant, sleep_until},
};

const NODES: usize = 10;
const SECOND: Duration = Duration::from_secs(1);
const RECOVERY: Duration = Duration::from_secs(5);

/// The bytes of all clients wait in one unbounded queue, and arrive also if their sender has left.
#[derive(Clone)]
struct Link {
    /// When the queue will be empty. `None` while the link is wide.
    busy_until: Arc<Mutex<Option<Instant>>>,
    bytes_a_second: u32,
    server: SocketAddr,
}

impl Link {
    async fn serve(self, listener: TcpListener) {
        loop {
            tokio::spawn(self.clone().relay(listener.accept().await.unwrap().0));
        }
    }

    fn arrival_of(&self, bytes: usize) -> Instant {
        let now = Instant::now();
        let Some(busy_until) = &mut *self.busy_until.lock().unwrap() else { return now };
        *busy_until = now.max(*busy_until) + SECOND * bytes as u32 / self.bytes_a_second;
        *busy_until
    }

    async fn relay(self, client: TcpStream) {
        let server = TcpStream::connect(self.server).await.unwrap();
        client.set_nodelay(true).unwrap();
        server.set_nodelay(true).unwrap();
        let (mut from_client, mut to_client) = client.into_split();
        let (mut from_server, mut to_server) = server.into_split();
        let (queue_tx, mut queue_rx) = mpsc::unbounded_channel();
        let enqueue = async move {
            let mut buffer = vec![0; 1_500];
            while let Ok(length @ 1..) = from_client.read(&mut buffer).await {
                let _ = queue_tx.send((self.arrival_of(length), buffer[..length].to_vec()));
            }
        };
        let deliver = async move {
            while let Some((arrival, bytes)) = queue_rx.recv().await {
                sleep_until(arrival).await;
                let _ = to_server.write_all(&bytes).await;
            }
        };
        let answer = async move { _ = copy(&mut from_server, &mut to_client).await };
        tokio::join!(enqueue, deliver, answer);
    }
}

struct Fleet {
    nodes: Vec<Node>,
    /// How many names the callers share, or `None` for a new one in each call.
    names: Option<u32>,
    calls: AtomicU32,
}

impl Fleet {
    fn call(&self, node: usize, names: Option<u32>) -> impl Future<Output = bool> + use<> {
        let number = self.calls.fetch_add(1, Relaxed);
        let name =
            names.map_or_else(|| format!("order/{number}"), |names| format!("wallet/{}", number % names));
        let lease = self.nodes[node].lease(name).wait(2 * SECOND);
        async move { Box::pin(lease.hold_scoped(async |_| Ok::<_, Infallible>(()))).await.is_ok() }
    }

    /// Returns the holds of new names a second that the link carries.
    async fn capacity(&self) -> u32 {
        let end = Instant::now() + 4 * SECOND;
        let mut holds = 0;
        while Instant::now() < end {
            let calls: Vec<_> = (0..NODES).map(|node| tokio::spawn(self.call(node, None))).collect();
            for call in calls {
                holds += u32::from(call.await.unwrap());
            }
        }
        holds / 4
    }

    /// Offers each rate for its time. Returns when each call began, and whether it was served.
    async fn offer(&self, phases: &[(u32, Duration)]) -> Vec<(Duration, bool)> {
        let mut rng = StdRng::seed_from_u64(0);
        let start = Instant::now();
        let mut begun = Duration::ZERO;
        let mut calls = Vec::new();
        for &(rate, length) in phases {
            for _ in 0..(length * rate).as_secs() {
                sleep_until(start + begun).await;
                calls.push((begun, tokio::spawn(self.call(rng.random_range(0..NODES), self.names))));
                begun += SECOND / rate;
            }
        }
        let mut results = Vec::new();
        for (begun, call) in calls {
            results.push((begun, call.await.unwrap()));
        }
        results
    }
}

fn check_recovery(backend: Backend, names: Option<u32>, factor: u32) {
    let site = Site::new(backend, crate::REPLICA);
    let proxy = site.proxy();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let front = listener.local_addr().unwrap().to_string();
        let address = site.address_via(&proxy).replace(&proxy.addr().to_string(), &front);
        assert!(address.contains(&front));
        // Each new connection to PostgreSQL sends about 20 KB of statements.
        let bytes_a_second = if matches!(backend, Backend::Postgres) { 120_000 } else { 18_000 };
        let link = Link { busy_until: Arc::default(), bytes_a_second, server: proxy.addr() };
        tokio::spawn(link.clone().serve(listener));

        let mut fleet = Fleet { nodes: Vec::new(), names, calls: AtomicU32::new(0) };
        for node in 0..NODES {
            fleet.nodes.push(Node::connect(&address).await.unwrap());
            assert!(fleet.call(node, None).await);
        }
        let terms = Arc::<AtomicU32>::default();
        let counted = terms.clone();
        let election = fleet.nodes[0].election("leader").lead(move |term| {
            counted.fetch_add(1, Relaxed);
            async move { _ = term.quiescing().await }
        });
        let election = election.await.unwrap();
        *link.busy_until.lock().unwrap() = Some(Instant::now());

        let capacity = fleet.capacity().await;
        // Callers that meet need several times the requests.
        let usual = if names.is_some() { capacity / 8 } else { capacity / 2 };
        let peak = 5 * SECOND..15 * SECOND;
        let calls =
            fleet.offer(&[(usual, peak.start), (factor * capacity, 10 * SECOND), (usual, 20 * SECOND)]).await;

        let served = calls.iter().filter(|(begun, is_served)| *is_served && peak.contains(begun)).count();
        let last_failure = calls.iter().filter(|(_, is_served)| !is_served).map(|(begun, _)| *begun).max();
        let recovery = last_failure.unwrap_or_default().saturating_sub(peak.end);
        println!("{capacity} holds a second, {} in the peak, recovery in {recovery:?}", served / 10);
        assert!(last_failure.is_some(), "the link was never saturated");
        assert!(recovery <= RECOVERY, "I20: calls failed {recovery:?} after the peak");
        assert!(terms.load(Relaxed) == 1 && election.leading().is_some(), "I21: a term was lost");
    });
}

#[test]
fn extended_real_deadline_new_names_recover_on_redis() {
    check_recovery(Backend::Redis, None, 2);
}

#[test]
fn extended_real_deadline_new_names_recover_on_etcd() {
    check_recovery(Backend::Etcd, None, 2);
}

#[test]
fn extended_real_deadline_contended_names_recover_on_redis() {
    check_recovery(Backend::Redis, Some(20), 10);
}

#[test]
fn extended_real_deadline_contended_names_recover_on_etcd() {
    check_recovery(Backend::Etcd, Some(20), 10);
}

#[test]
fn extended_real_deadline_new_names_recover_on_postgres() {
    check_recovery(Backend::Postgres, None, 10);
}
