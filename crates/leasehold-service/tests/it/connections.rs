//! What the calls and subscriptions of one connection share: its streams, its windows, and the replies that wait for it.

use crate::{
    cluster::{ANY_PORT, Cluster, MINUTE, SECOND},
    desk::{Desk, Jobs, Office},
    link::{LEADER, Link, SIDECAR},
    outages::Warnings,
};
use bytes::Bytes;
use futures_util::{FutureExt, TryFutureExt, future::join_all};
use hyper::{
    body::{Body, Frame, Incoming},
    client, server,
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use leasehold::{Node, Stopped};
use leasehold_service::{
    CallError, Network, Proxy, Transport, call,
    extension::{Io, Sockets},
};
use leasehold_testkit::steps::{TTL, eventually, within};
use std::{
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinHandle,
    time::{sleep, timeout},
};

async fn caller(cluster: &Cluster) -> Network {
    Network::builder(&cluster.node("caller").await, Transport::loopback()).start().await.unwrap()
}

async fn jobs(cluster: &Cluster) -> Proxy<Jobs> {
    caller(cluster).await.proxy("jobs").unwrap().timeout(10 * MINUTE)
}

/// The proxy passes probes, so the leader is found again at once after each failure.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_subscription_that_a_proxy_always_refuses_is_logged() {
    let (cluster, link, warnings) = (Cluster::new(), Link::new(None, Duration::ZERO), Warnings::capture());
    let host = link.sidecar();
    let mut accepted = host.listen();
    tokio::spawn(async move {
        while let Some(socket) = accepted.recv().await {
            let onward = TokioIo::new(host.dial(LEADER).await.unwrap());
            let (sender, connection) =
                client::conn::http2::handshake(TokioExecutor::new(), onward).await.unwrap();
            tokio::spawn(connection);
            let forward = service_fn(move |mut request: http::Request<Incoming>| {
                *request.uri_mut() =
                    request.uri().to_string().replace("Subscribe", "Unknown").parse().unwrap();
                sender.clone().send_request(request)
            });
            let server = server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(socket), forward));
        }
    });
    let _leader = link.leader(&cluster, |network| network.advertise(SIDECAR)).await;
    let _events = link.caller(&cluster).await.subscribe().await.unwrap();
    sleep(35 * SECOND).await;
    assert_eq!(warnings.count("no leader has been reached"), 1);
}

/// A body in frames of one byte.
struct Chopped(Incoming, Bytes);

impl Body for Chopped {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        while self.1.is_empty() {
            match ready!(Pin::new(&mut self.0).poll_frame(cx)) {
                Some(Ok(frame)) if frame.is_data() => self.1 = frame.into_data().unwrap(),
                other => return Poll::Ready(other),
            }
        }
        Poll::Ready(Some(Ok(Frame::data(self.1.split_to(1)))))
    }

    fn is_end_stream(&self) -> bool {
        self.1.is_empty() && self.0.is_end_stream()
    }
}

/// The methods of the calls so far.
type Methods = Arc<Mutex<Vec<String>>>;

async fn behind_sidecar(cluster: &Cluster, streams: u32) -> (Node, Network) {
    let (node, listener) = (cluster.node("a").await, TcpListener::bind(ANY_PORT).await.unwrap());
    let network = Network::builder(&node, Transport::loopback()).listen(ANY_PORT);
    let network = network.advertise(listener.local_addr().unwrap()).start().await.unwrap();
    let upstream = network.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (socket, _) = listener.accept().await.unwrap();
            let onward = TcpStream::connect(upstream).await.unwrap();
            socket.set_nodelay(true).unwrap();
            onward.set_nodelay(true).unwrap();
            sidecar(Box::new(socket), Box::new(onward), streams, Methods::default()).await;
        }
    });
    (node, network)
}

/// The same on a link, for the paused clock.
async fn behind_simulated_sidecar(cluster: &Cluster, link: &Arc<Link>, streams: u32) -> (Office, Methods) {
    let host = link.sidecar();
    let mut accepted = host.listen();
    let methods = Methods::default();
    let seen = methods.clone();
    tokio::spawn(async move {
        while let Some(socket) = accepted.recv().await {
            sidecar(socket, host.dial(LEADER).await.unwrap(), streams, seen.clone()).await;
        }
    });
    (link.leader(cluster, |network| network.advertise(SIDECAR)).await, methods)
}

/// An HTTP/2 proxy that allows few streams on a connection, as those of service meshes do, and passes answers on byte by byte.
async fn sidecar(socket: Box<dyn Io>, onward: Box<dyn Io>, streams: u32, methods: Methods) {
    let (sender, connection) =
        client::conn::http2::handshake::<_, _, Incoming>(TokioExecutor::new(), TokioIo::new(onward))
            .await
            .unwrap();
    tokio::spawn(connection);
    let forward = service_fn(move |request: http::Request<Incoming>| {
        let method = request.uri().path().rsplit('/').next().filter(|method| method.starts_with("Call"));
        methods.lock().unwrap().extend(method.map(Into::into));
        sender.clone().send_request(request).map_ok(|answer| answer.map(|body| Chopped(body, Bytes::new())))
    });
    let mut server = server::conn::http2::Builder::new(TokioExecutor::new());
    tokio::spawn(server.max_concurrent_streams(streams).serve_connection(TokioIo::new(socket), forward));
}

#[tokio::test]
async fn subscriptions_and_waiting_calls_do_not_take_the_streams_of_other_calls() {
    let cluster = Cluster::new();
    let ((node, network), journal) = (behind_sidecar(&cluster, 4).await, cluster.journal());
    let make = move |_, term, events| (Desk { term, events, journal: journal.clone() }, ());
    let _shards = network.serve_actor_shards(node.shards("orders", 8).ttl(TTL), make).await.unwrap();

    let orders = caller(&cluster).await.sharded::<Jobs>("orders", 8).unwrap();
    let shards: Vec<_> = orders.shards().map(|shard| shard.timeout(10 * MINUTE)).collect();
    let mut subscriptions = Vec::new();
    for shard in &shards {
        subscriptions.push(within(shard.subscribe()).await.unwrap());
    }
    for _ in 0..20 {
        let shard = shards[0].clone();
        tokio::spawn(async move { call!(shard, Jobs::Defer, 600_000) });
    }
    eventually("all calls have arrived", async || cluster.handled().len() == 20).await;
    for (shard, events) in shards.iter().zip(&mut subscriptions) {
        assert_eq!(within(shard.ask(|reply| Jobs::Work(0, 0, reply))).await, Ok(1));
        assert_eq!(within(events.recv()).await.unwrap().value, 1);
    }
}

#[tokio::test]
#[ignore = "takes long"]
async fn a_caller_that_does_not_read_its_replies_holds_up_only_its_own_calls() {
    const CALLS: usize = 40;
    const BYTES: usize = 400_000;
    let cluster = Cluster::new();
    let node = cluster.node("a").await;
    let network = Network::builder(&node, Transport::loopback()).listen(ANY_PORT).max_buffered_bytes(3 << 20);
    let network = network.start().await.unwrap();
    let _desks = [
        cluster.serve_desk(&node, &network, "jobs").await,
        cluster.serve_desk(&node, &network, "other").await,
    ];
    let paused = caller(&cluster).await;
    let [slow, other] =
        ["jobs", "other"].map(|lease| paused.proxy::<Jobs>(lease).unwrap().timeout(10 * MINUTE));
    call!(slow, Jobs::Describe).unwrap();

    // Sent, and then not polled.
    let mut downloads: Vec<_> =
        (0..CALLS).map(|_| slow.ask(|reply| Jobs::Download(BYTES, reply)).boxed()).collect();
    for download in &mut downloads {
        assert!(tokio::task::unconstrained(download).now_or_never().is_none());
    }
    eventually("the first replies are written", async || cluster.handled().len() >= 2).await;
    for _ in 0..CALLS {
        call!(other, Jobs::Describe).unwrap();
    }
    assert_eq!(call!(jobs(&cluster).await, Jobs::Download, BYTES).unwrap().len(), BYTES);
    assert!(cluster.handled().len() <= 4, "{} replies are kept", cluster.handled().len());
    assert!(join_all(downloads).await.into_iter().all(|text| text.unwrap().len() == BYTES));
}

#[tokio::test(start_paused = true)]
async fn the_calls_of_all_actors_share_a_stream_whose_successor_cuts_off_none() {
    let cluster = Cluster::new();
    let link = Link::new(None, Duration::ZERO);
    let (desk, methods) = behind_simulated_sidecar(&cluster, &link, 100).await;
    let _stuck = cluster.serve_desk(&desk.node, &desk.network, "stuck").await;
    let caller = link.network_of_caller(&cluster).await;
    let [jobs, stuck] =
        ["jobs", "stuck"].map(|lease| caller.proxy::<Jobs>(lease).unwrap().timeout(10 * MINUTE));
    let slow = tokio::spawn(async move { call!(stuck, Jobs::Work, 0, 20_000) });
    eventually("one actor is stuck", async || cluster.handled().len() == 1).await;

    let mut counts: Vec<_> = join_all((0..200).map(|n| jobs.ask(move |reply| Jobs::Work(n, 0, reply)))).await;
    counts.sort_by_key(|count| count.clone().unwrap());
    assert_eq!(counts, (1..=200).map(Ok).collect::<Vec<_>>());
    assert_eq!(call!(jobs, Jobs::Upload, "x".repeat(20_000)), Ok(20_000));
    let count = |wanted| methods.lock().unwrap().iter().filter(|method| *method == wanted).count();
    assert_eq!(count("Calls"), 1);
    assert_eq!(count("Call"), 0, "a large request is in the stream, too");

    sleep(6 * SECOND).await;
    assert_eq!(call!(jobs, Jobs::Work, 0, 0), Ok(201));
    assert_eq!(count("Calls"), 2);
    assert_eq!(within(slow).await.unwrap(), Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_dropped_call_is_cancelled_at_the_leader_and_frees_its_unread_reply() {
    let cluster = Cluster::new();
    let link = Link::new(None, Duration::ZERO);
    let desk = link.leader(&cluster, |network| network.max_buffered_bytes(2 << 20)).await;
    let jobs = link.caller(&cluster).await.timeout(10 * MINUTE);
    call!(jobs, Jobs::Describe).unwrap();
    // Two of these would use up the connection's share.
    for count in 1..=5 {
        let mut download = jobs.ask(|reply| Jobs::Download(1_000_000, reply)).boxed();
        assert!(tokio::task::unconstrained(&mut download).now_or_never().is_none());
        eventually("the reply is made", async || cluster.handled().len() == count).await;
    }

    let other = cluster.serve_desk(&desk.node, &desk.network, "other").await;
    let caller = link.network_of_caller(&cluster).await;
    let [jobs, other_jobs] =
        ["jobs", "other"].map(|lease| caller.proxy::<Jobs>(lease).unwrap().timeout(10 * MINUTE));
    call!(jobs, Jobs::Describe).unwrap();
    let mut calls =
        [(1, 20_000), (2, 0)].map(|(id, ms)| jobs.ask(move |reply| Jobs::Work(id, ms, reply)).boxed());
    assert!(calls.iter_mut().all(|call| tokio::task::unconstrained(call).now_or_never().is_none()));
    // Each answer shows that the leader has read what was sent before.
    call!(other_jobs, Jobs::Describe).unwrap();
    drop(calls);
    call!(other_jobs, Jobs::Describe).unwrap();
    drop((other, caller, jobs, other_jobs));
    sleep(20 * SECOND).await;
    desk.jobs.ask(Jobs::Describe).await.unwrap();
    assert_eq!(cluster.handled()[5..], ["1", "abandoned"]);
}

/// In bytes per second. A megabyte takes a minute.
const NARROW: u32 = 16 << 10;

/// A leader, and a caller whose connections to it are open.
async fn uplink(cluster: &Cluster) -> (Office, Arc<Link>, Proxy<Jobs>) {
    let link = Link::new(None, Duration::ZERO);
    let desk = link.leader(cluster, |network| network).await;
    let jobs = link.caller(cluster).await.timeout(10 * MINUTE);
    assert_eq!(call!(jobs, Jobs::Upload, "x".repeat(20_000)), Ok(20_000));
    (desk, link, jobs)
}

fn upload(jobs: &Proxy<Jobs>, bytes: usize) -> JoinHandle<Result<usize, CallError>> {
    let jobs = jobs.clone();
    tokio::spawn(async move { call!(jobs, Jobs::Upload, "x".repeat(bytes)) })
}

#[tokio::test(start_paused = true)]
async fn a_request_that_takes_a_minute_arrives_with_a_minute_less_to_its_deadline() {
    let cluster = Cluster::new();
    let (_desk, link, jobs) = uplink(&cluster).await;
    link.limit(NARROW);
    let left = call!(jobs, Jobs::DescribeUpload, "x".repeat(1_000_000)).unwrap().time_left.unwrap();
    assert!((8 * MINUTE..9 * MINUTE + 5 * SECOND).contains(&left), "{left:?}");
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_is_silent_during_a_large_request_is_replaced() {
    let cluster = Cluster::new();
    let (_desk, link, jobs) = uplink(&cluster).await;
    link.forget();
    let upload = upload(&jobs.idempotent(), 20_000);
    assert_eq!(timeout(55 * SECOND, upload).await.unwrap().unwrap(), Ok(20_000));
}

#[tokio::test(start_paused = true)]
async fn a_request_that_is_under_way_at_a_shutdown_goes_to_the_successor() {
    let cluster = Cluster::new();
    let (desk, link, jobs) = uplink(&cluster).await;
    link.limit(NARROW);
    let upload = upload(&jobs, 1_000_000);
    sleep(3 * SECOND).await;
    let node = desk.node.clone();
    let stopped = tokio::spawn(async move { node.shutdown(MINUTE).await });
    let _successor = link.standby(&cluster).await;
    // Sooner than the request could reach the former leader.
    assert_eq!(timeout(40 * SECOND, upload).await.unwrap().unwrap(), Ok(1_000_000));
    assert_eq!(within(stopped).await.unwrap(), Stopped::Clean);
}

/// With hyper's default window, h2 closes a connection that has about 10,000 such frames unread.
#[tokio::test]
async fn a_backlog_of_small_frames_does_not_close_the_connection() {
    let cluster = Cluster::new();
    let (node, network) = behind_sidecar(&cluster, 100).await;
    let _a = cluster.serve_desk(&node, &network, "jobs").await;
    assert_eq!(call!(jobs(&cluster).await, Jobs::Download, 30_000).map(|text| text.len()), Ok(30_000));
}

#[tokio::test]
async fn another_grpc_method_is_unimplemented() {
    let address = Cluster::new().network("a", Transport::loopback()).await;
    let socket = TcpStream::connect(address.1.local_addr().unwrap()).await.unwrap();
    let (mut sender, connection) = h2::client::Builder::new().handshake::<_, Bytes>(socket).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::post("http://localhost/grpc.health.v1.Health/Check").body(()).unwrap();
    let answer = within(sender.send_request(request, true).unwrap().0).await.unwrap();
    assert_eq!(answer.headers()["grpc-status"], "12");
}

/// Each search for a leader has less time than that connection and the wait for the search before it would take.
#[tokio::test(start_paused = true)]
async fn searches_that_take_turns_do_not_begin_a_slow_connection_again() {
    let cluster = Cluster::new();
    let link = Link::new(None, Duration::ZERO);
    let _desk = link.leader(&cluster, |network| network).await;
    let caller = link.network_of_caller(&cluster).await;
    link.delay_connections(9 * SECOND);
    let calls = (0..12).map(async |number| {
        tokio::time::sleep(number * SECOND).await;
        let jobs = caller.proxy::<Jobs>("jobs").unwrap().timeout(MINUTE);
        call!(jobs, Jobs::Download, 1).map(|text| text.len())
    });
    assert_eq!(join_all(calls).await, vec![Ok(1); 12], "I19");
}
