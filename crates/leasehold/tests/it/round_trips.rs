//! How many round trips a short hold waits for on a real server.
//!
//! A relay gives each request a *depth*: one more than that of the deepest answer that the client has
//! received. Requests that are sent together have the same depth. A stall or a request in the background can
//! only add to it, so the least of several holds counts.

use leasehold::Node;
use leasehold_testkit::{
    postgres::Postgres,
    redis::Redis,
    steps::{TTL, ok},
};
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::sleep,
};

const NAMES: usize = 20;
/// In this time, the client sends all that it can send without the answer. It shares the relay's thread.
const LATENCY: Duration = Duration::from_millis(3);
/// Longer than a node relies on its last read of a roster.
const ABSENCE: Duration = Duration::from_millis(100);

struct Relay {
    addr: SocketAddr,
    /// The depth of the deepest answer that was delivered.
    depth: Arc<AtomicUsize>,
}

impl Relay {
    async fn start(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let relay = Self { addr: listener.local_addr().unwrap(), depth: Arc::default() };
        let depth = relay.depth.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, server, depth.clone()));
            }
        });
        relay
    }

    /// Holds each name, and returns the fewest round trips of a hold.
    async fn fewest_round_trips(&self, node: &Node, names: &[String]) -> usize {
        let mut round_trips = Vec::new();
        for name in names {
            let before = self.depth.load(Relaxed);
            hold(node, name).await;
            round_trips.push(self.depth.load(Relaxed) - before);
        }
        println!("{round_trips:?}");
        round_trips.into_iter().min().unwrap()
    }
}

async fn forward(mut client: TcpStream, server: SocketAddr, depth: Arc<AtomicUsize>) -> std::io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let mut request = vec![0; 1 << 16];
    let mut answer = request.clone();
    let mut request_depth = 0;
    loop {
        tokio::select! {
            biased;
            read = client.read(&mut request) => {
                let read @ 1.. = read? else { return Ok(()) };
                request_depth = depth.load(Relaxed) + 1;
                server.write_all(&request[..read]).await?;
            }
            ready = server.readable() => {
                ready?;
                let Ok(read) = server.try_read(&mut answer) else { continue };
                if read == 0 {
                    return Ok(());
                }
                sleep(LATENCY).await;
                depth.fetch_max(request_depth, Relaxed);
                client.write_all(&answer[..read]).await?;
            }
        }
    }
}

async fn hold(node: &Node, name: &str) {
    let finished = node.lease(name).ttl(TTL).hold_scoped(async |_| ok(())).await.unwrap();
    assert_eq!(finished.lost, None);
}

async fn check(server: SocketAddr, url_at: impl Fn(SocketAddr) -> String) {
    let relay = Relay::start(server).await;
    let node = Node::connect(&url_at(relay.addr)).await.unwrap();
    let other = Node::connect(&url_at(server)).await.unwrap();
    let names: Vec<_> = (0..NAMES).map(|number| format!("user/{number}")).collect();
    assert_eq!(relay.fewest_round_trips(&node, &names).await, 2, "a new name");
    for name in &names {
        hold(&other, name).await;
    }
    sleep(ABSENCE).await;
    assert_eq!(relay.fewest_round_trips(&node, &names).await, 3, "a name that another node has held since");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn on_redis_a_new_name_takes_two_and_a_returning_name_three() {
    let server = Redis::new().start().await.unwrap();
    check(server.addr(), |addr| format!("redis://{addr}?timeout=30s&response_timeout=30s")).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn on_postgres_a_new_name_takes_two_and_a_returning_name_three() {
    let server = Postgres::new().start().await.unwrap();
    let url_at =
        |addr| format!("{}?migrate=yes&connect_timeout=30&response_timeout=30s", server.url_at(addr));
    check(server.addr(), url_at).await;
}
