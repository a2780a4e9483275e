//! The HTTP/2 connections to one process.
//!
//! There is usually one. A connection that reaches its stream limit blocks every new request, including those
//! to other actors. The pool therefore counts streams, and opens another connection when all are full.
//!
//! A *probe* is a request that looks up a leader. *Keep-alives* are empty probes, which keep a slow
//! connection from timing out.
//!
//! While one of its connections is silent, the pool is *doubted*, and new calls wait. If anyone waits, a new
//! pool is dialed, which becomes the *successor* if it answers before the silence ends. Calls that were sent
//! stay where they are, because the peer may only be slow.

use super::stream::Stream;
use crate::{
    Reason, TARGET, Transport, lock,
    wire::{
        self, STREAM_WINDOW,
        liveness::{CALLER_PING_INTERVAL, Doubts, IdleTimeoutIo, PING_TIMEOUT},
        outbox::Outbox,
    },
};
use bytes::Bytes;
use http::{Request, Uri, header::CONTENT_TYPE};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use leasehold_core::{
    AttemptId,
    internal::sync::{AbortOnDrop, spawn_on},
};
use std::{
    convert::Infallible,
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::{Notify, Semaphore, SetOnce, mpsc},
    time::{Instant, sleep, timeout},
};
use tonic::body::Body;

/// This window is the largest that HTTP/2 allows, so that streams which are not read cannot hold up the
/// others.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
/// How many subscriptions one connection carries. h2 charges an unread frame up to 256 bytes, and closes the
/// connection if that exceeds half of its window. The worst case is that the 256 KiB which a leader sends ahead
/// on each stream are minimal, 18-byte batches. For 256 streams, h2 then charges about 910 MiB, which is still below half of
/// [`CONNECTION_WINDOW`].
const MAX_SUBSCRIPTIONS: usize = 256;
/// The stream limit until the peer has sent its own. It is Envoy's limit, and enough for the first probes
/// of a large group of shards.
const INITIAL_MAX_STREAMS: usize = 1024;
/// The timeout for opening an extra connection, or a successor.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after an attempt to open a successor has failed.
const REDIAL_PAUSE: Duration = Duration::from_secs(1);

/// The connections to one process, and the outbox that they share.
pub(super) struct Pool {
    pub(super) origin: Uri,
    /// The first connection. The pool counts as broken when this one is.
    first: Arc<Connection>,
    /// The extra connections, which are opened when all others are full.
    extra: Mutex<Vec<Arc<Connection>>>,
    /// Held while an extra connection is opened, so that concurrent callers do not each open one.
    opening: tokio::sync::Mutex<()>,
    /// The send queue, which decides the order of the requests on all connections.
    pub(super) outbox: Arc<Outbox>,
    /// The random id of the outbox, as JSON.
    pub(super) outbox_id: Bytes,
    /// Limits the bytes of hints in flight. These wake-ups for entities are unary requests, which bypass the
    /// outbox.
    pub(super) hint_permits: Semaphore,
    /// The stream that takes new calls, once one has been opened.
    pub(super) calls: Mutex<Option<CurrentStream>>,
    /// The runtime of the first connection, for tasks that may have to outlive a caller's runtime.
    pub(super) runtime: Handle,
    redial: Arc<Redial>,
    /// The task that runs `redial`, from the first doubt that anyone has waited for.
    redial_task: OnceLock<AbortOnDrop>,
}

/// What is needed to replace a doubted pool.
struct Redial {
    transport: Transport,
    url: String,
    doubts: Doubts,
    /// Notified when a request waits for the doubted pool.
    is_wanted: Notify,
    successor: SetOnce<Arc<Pool>>,
}

/// A stream of calls, with its HTTP/2 stream permit.
pub(super) struct CurrentStream {
    pub(super) stream: Arc<Stream>,
    /// Weak, so that the permit is released when the stream's reader task ends.
    pub(super) permit: Weak<StreamPermit>,
}

type Driver = http2::Connection<TokioIo<IdleTimeoutIo>, Body, TokioExecutor>;

/// One HTTP/2 connection, with the count of its open streams.
struct Connection {
    sender: SendRequest<Body>,
    /// The future that drives the connection, until it has ended. It is shared because only it knows the
    /// peer's stream limit.
    driver: Arc<Mutex<Option<Driver>>>,
    /// The last known stream limit of the peer.
    max_streams: AtomicUsize,
    streams: AtomicUsize,
    subscriptions: AtomicUsize,
}

/// What a stream is used for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamKind {
    /// Calls, probes or hints.
    Request,
    /// Events. Such a stream also counts against [`MAX_SUBSCRIPTIONS`].
    Subscription,
}

/// A permit for one HTTP/2 stream of a connection.
pub(super) struct StreamPermit {
    connection: Arc<Connection>,
    kind: StreamKind,
}

impl Pool {
    /// Opens the first connection to `url`, on the current runtime.
    pub(super) async fn dial(transport: &Transport, url: &str) -> Result<Self, Reason> {
        Self::dial_with(transport, url, Doubts::default()).await
    }

    async fn dial_with(transport: &Transport, url: &str, doubts: Doubts) -> Result<Self, Reason> {
        Ok(Self {
            first: Connection::dial(transport, url, &doubts).await?,
            origin: url.parse().map_err(|error| unreachable_error(url, error))?,
            extra: Mutex::default(),
            opening: tokio::sync::Mutex::default(),
            outbox: Outbox::new(Instant::now()),
            outbox_id: wire::encode(&AttemptId::random(), usize::MAX)?,
            hint_permits: Semaphore::new(wire::HINT_BYTES),
            calls: Mutex::default(),
            runtime: Handle::current(),
            redial: Arc::new(Redial {
                transport: transport.clone(),
                url: url.into(),
                doubts,
                is_wanted: Notify::new(),
                successor: SetOnce::new(),
            }),
            redial_task: OnceLock::new(),
        })
    }

    pub(super) fn is_open(&self) -> bool {
        !self.first.sender.is_closed()
    }

    /// Returns the last of this pool's successors, or else this pool.
    pub(super) fn latest(self: &Arc<Self>) -> &Arc<Self> {
        let mut latest = self;
        while let Some(successor) = latest.redial.successor.get() {
            latest = successor;
        }
        latest
    }

    /// Returns why the pool takes no new calls, if it is doubted or has a successor.
    pub(super) fn silence(&self) -> Option<Reason> {
        let is_silent = self.redial.doubts.any() || self.redial.successor.initialized();
        is_silent.then(|| self.silence_error())
    }

    fn silence_error(&self) -> Reason {
        unreachable_error(&self.redial.url, "the connection is silent")
    }

    /// Waits while the pool is doubted. Fails once it has a successor.
    pub(super) async fn ready(&self) -> Result<(), Reason> {
        tokio::select! {
            biased;
            reason = self.replaced() => Err(reason),
            () = self.redial.doubts.until_none() => Ok(()),
            never = self.redial_when_doubted() => match never {},
        }
    }

    /// Awaits `work`, but fails once the pool has a successor. This is for work that can begin again there.
    pub(super) async fn unless_replaced<T>(&self, work: impl Future<Output = T>) -> Result<T, Reason> {
        tokio::select! {
            biased;
            output = work => Ok(output),
            reason = self.replaced() => Err(reason),
            never = self.redial_when_doubted() => match never {},
        }
    }

    /// Resolves when the pool has a successor. This alone does not cause one to be dialed.
    pub(super) async fn replaced(&self) -> Reason {
        self.redial.successor.wait().await;
        self.silence_error()
    }

    /// Asks for a successor in each doubt. That is dialed in a task, which outlives the timeout of a call.
    async fn redial_when_doubted(&self) -> Infallible {
        loop {
            self.redial.doubts.until_any().await;
            self.redial_task.get_or_init(|| spawn_on(&self.runtime, self.redial.clone().run()).into());
            self.redial.is_wanted.notify_one();
            self.redial.doubts.until_none().await;
        }
    }

    /// Reserves a stream, and opens another connection if all are full.
    pub(super) async fn permit(&self, kind: StreamKind) -> Result<StreamPermit, Reason> {
        if let Some(permit) = self.try_permit(kind) {
            return Ok(permit);
        }
        let result = timeout(OPEN_TIMEOUT, Box::pin(self.open(kind))).await;
        result.unwrap_or_else(|_| {
            Err(unreachable_error(&self.redial.url, "timed out opening an additional connection"))
        })
    }

    /// Reserves a stream on an existing connection, and drops extra connections that are closed or no longer
    /// needed.
    fn try_permit(&self, kind: StreamKind) -> Option<StreamPermit> {
        let mut extra = lock(&self.extra);
        let is_lightly_loaded = self.first.streams.load(Relaxed) <= self.first.max_streams.load(Relaxed) / 2;
        let permit = [&self.first].into_iter().chain(&*extra).find_map(|connection| connection.permit(kind));
        extra.retain(|connection| {
            if connection.sender.is_closed() {
                return false;
            }
            // Under load, an idle connection is kept, because it may soon be needed again.
            !is_lightly_loaded || connection.streams.load(Relaxed) > 0
        });
        permit
    }

    /// Reserves a stream on a new connection, unless a stream became available while waiting for the
    /// `opening` lock.
    async fn open(&self, kind: StreamKind) -> Result<StreamPermit, Reason> {
        let _one_at_a_time = self.opening.lock().await;
        if let Some(permit) = self.try_permit(kind) {
            return Ok(permit);
        }
        let Redial { transport, url, doubts, .. } = &*self.redial;
        let connection = Connection::dial(transport, url, doubts).await?;
        // Check that the listener has kept the connection. If a call were the first to find it closed, the
        // outcome of that call would be unknown.
        connection.send_empty_probe(url).await?;
        let permit = connection.permit(kind).ok_or_else(|| unreachable_error(url, "it allows no streams"))?;
        lock(&self.extra).push(connection);
        Ok(permit)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        if let Some(current) = &*lock(&self.calls) {
            current.stream.retire();
        }
    }
}

impl Redial {
    /// Dials during each doubt that a request waits for, until the pool has a successor.
    async fn run(self: Arc<Self>) {
        let address = &self.url;
        loop {
            self.is_wanted.notified().await;
            if !self.doubts.any() {
                continue;
            }
            tracing::warn!(
                target: TARGET, address,
                "the connection to a replica is silent; new calls wait while another is opened"
            );
            tokio::select! {
                biased;
                () = self.doubts.until_none() => {}
                successor = self.dial_until_answered() => {
                    tracing::info!(target: TARGET, address, "a new connection replaces the silent one");
                    let _ = self.successor.set(Arc::new(successor));
                    return;
                }
            }
        }
    }

    async fn dial_until_answered(&self) -> Pool {
        let attempt = || async {
            let pool = Pool::dial_with(&self.transport, &self.url, self.doubts.successor()).await?;
            // The kernel accepts connections for a process that stands still, so only an answer counts.
            pool.first.send_empty_probe(&self.url).await?;
            Ok::<_, Reason>(pool)
        };
        loop {
            match timeout(OPEN_TIMEOUT, Box::pin(attempt())).await {
                Ok(Ok(pool)) => return pool,
                Ok(Err(reason)) => {
                    tracing::debug!(target: TARGET, %reason, "no new connection could be opened");
                    sleep(REDIAL_PAUSE).await;
                }
                Err(_) => {}
            }
        }
    }
}

impl Connection {
    /// Connects to `url`. Spawns the driver and the keep-alive task on the current runtime.
    async fn dial(transport: &Transport, url: &str, doubts: &Doubts) -> Result<Arc<Self>, Reason> {
        let mut stream = IdleTimeoutIo::new(transport.dial(url).await?);
        let keep_alives = stream.keep_alives();
        stream.report_to(doubts);
        let builder = http2_builder();
        let handshake = builder.handshake(TokioIo::new(stream)).await;
        let (sender, driver) = handshake.map_err(|error| unreachable_error(url, error))?;

        let max_streams = AtomicUsize::new(driver.current_max_send_streams());
        let driver = Arc::new(Mutex::new(Some(driver)));
        spawn_driver(driver.clone());

        let connection = Arc::new(Self {
            sender,
            driver,
            max_streams,
            streams: AtomicUsize::new(0),
            subscriptions: AtomicUsize::new(0),
        });
        tokio::spawn(Self::keep_alive(Arc::downgrade(&connection), url.into(), keep_alives));
        Ok(connection)
    }

    /// Sends empty requests, so that the leader does not time the connection out while its replies or events
    /// cross a slow link.
    async fn keep_alive(connection: Weak<Self>, url: String, mut keep_alives: mpsc::Receiver<()>) {
        while keep_alives.recv().await.is_some() {
            let Some(permit) =
                connection.upgrade().and_then(|connection| connection.permit(StreamKind::Request))
            else {
                continue;
            };
            let url = url.clone();
            // The response queues behind those replies and events. Await it in a separate task, so that it
            // does not delay the next keep-alive.
            tokio::spawn(async move { drop(permit.connection.send_empty_probe(&url).await) });
        }
    }

    /// Sends a probe without a body, and waits for the response, whatever its status.
    async fn send_empty_probe(&self, url: &str) -> Result<(), Reason> {
        let request = Request::post(format!("{url}{}", wire::PROBE)).header(CONTENT_TYPE, "application/grpc");
        let request = request.body(Body::empty()).map_err(|error| unreachable_error(url, error))?;
        let response = self.sender.clone().send_request(request).await;
        response.map(drop).map_err(|error| unreachable_error(url, error))
    }

    /// Reserves a stream, or returns `None` if this connection is full.
    fn permit(self: &Arc<Self>, kind: StreamKind) -> Option<StreamPermit> {
        // Refresh the peer's limit. If the driver is being polled, use the last known value instead of
        // waiting.
        if let Ok(driver) = self.driver.try_lock()
            && let Some(driver) = &*driver
        {
            self.max_streams.store(driver.current_max_send_streams(), Relaxed);
        }
        let streams = self.streams.load(Relaxed);
        let max_streams = self.max_streams.load(Relaxed).min(wire::MAX_STREAMS as usize);
        if streams >= max_streams {
            return None;
        }
        if kind == StreamKind::Subscription && self.subscriptions.load(Relaxed) >= MAX_SUBSCRIPTIONS {
            return None;
        }
        self.streams.fetch_add(1, Relaxed);
        if kind == StreamKind::Subscription {
            self.subscriptions.fetch_add(1, Relaxed);
        }
        Some(StreamPermit { connection: self.clone(), kind })
    }
}

impl StreamPermit {
    pub(super) fn is_open(&self) -> bool {
        !self.connection.sender.is_closed()
    }

    pub(super) fn sender(&self) -> SendRequest<Body> {
        self.connection.sender.clone()
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.connection.streams.fetch_sub(1, Relaxed);
        if self.kind == StreamKind::Subscription {
            self.connection.subscriptions.fetch_sub(1, Relaxed);
        }
    }
}

fn http2_builder() -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(CALLER_PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .initial_stream_window_size(STREAM_WINDOW)
        // Let a whole batch of events fit into one frame, so that it needs only one read.
        .max_frame_size(wire::BATCH_BYTES as u32)
        .initial_max_send_streams(INITIAL_MAX_STREAMS)
        // Late answers to cancelled calls are normal.
        .max_local_error_reset_streams(None);
    builder
}

/// Spawns a task that polls the driver until the connection ends, and then drops the driver. The lock is held
/// only during each poll, so that the stream limit can be read in between.
fn spawn_driver(shared_driver: Arc<Mutex<Option<Driver>>>) {
    tokio::spawn(poll_fn(move |cx| {
        let mut driver = lock(&shared_driver);
        if let Some(connection) = &mut *driver
            && Pin::new(connection).poll(cx).is_pending()
        {
            return Poll::Pending;
        }
        *driver = None;
        Poll::Ready(())
    }));
}

fn unreachable_error(url: &str, why: impl std::fmt::Display) -> Reason {
    Reason::Unreachable(format!("{url}: {why}"))
}
