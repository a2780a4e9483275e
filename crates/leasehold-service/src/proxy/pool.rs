//! The HTTP/2 connections to one process.
//!
//! There is usually one. But beyond its limit of streams, a connection holds back all requests, also those to other actors. So
//! streams are counted here, and another connection is opened when all are full. Large requests have a connection of their own,
//! because nothing can overtake what is in a socket's buffer.

use super::{stream::Stream, uploads::Uploads};
use crate::{
    Reason, Transport, lock,
    transport::Io,
    wire::{self, KEEP_ALIVE, STREAM_WINDOW},
};
use http::{Request, Uri, header::CONTENT_TYPE};
use hyper::{
    body::{Body as _, Incoming},
    client::conn::http2::{self, SendRequest},
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::oneshot,
    time::{Instant, timeout},
};
use tonic::body::Body;

/// The largest that HTTP/2 allows, so that streams which are not read cannot hold up the others.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
/// h2 charges an unread frame up to 256 bytes, and closes the connection if that exceeds half of its window. So many streams
/// stay below that, even if their windows are full of the smallest batches, of 18 bytes.
const SUBSCRIPTIONS: usize = 256;
/// The time to open a further connection.
const OPEN_WITHIN: Duration = Duration::from_secs(5);

pub(super) struct Pool {
    pub(super) origin: Uri,
    transport: Transport,
    url: String,
    /// The pool counts as broken when this is.
    first: Arc<Channel>,
    further: Mutex<Vec<Arc<Channel>>>,
    opening: tokio::sync::Mutex<()>,
    /// The connection for large requests, and when it was last dialled.
    large: tokio::sync::Mutex<(Option<Arc<Channel>>, Option<Instant>)>,
    uploads: Uploads,
    /// The stream that takes new calls, and its place.
    pub(super) calls: Mutex<Option<(Arc<Stream>, Weak<Slot>)>>,
    /// That of the connections. A caller's own may end before them.
    pub(super) runtime: Handle,
}

type Writing = oneshot::Sender<()>;
type Driver = http2::Connection<TokioIo<Box<dyn Io>>, Body, TokioExecutor>;

struct Channel {
    sender: SendRequest<Body>,
    /// Until the connection has ended. Only the driver knows the peer's limit of streams.
    driver: Arc<Mutex<Option<Driver>>>,
    most_streams: AtomicUsize,
    streams: AtomicUsize,
    subscriptions: AtomicUsize,
}

/// The right to one stream of a connection.
pub(super) struct Slot {
    channel: Arc<Channel>,
    is_subscription: bool,
}

impl Pool {
    pub(super) async fn dial(transport: &Transport, url: &str) -> Result<Self, Reason> {
        Ok(Self {
            first: Channel::dial(transport, url).await?,
            origin: url.parse().map_err(|error| unreachable(url, error))?,
            transport: transport.clone(),
            url: url.into(),
            further: Mutex::default(),
            opening: tokio::sync::Mutex::default(),
            large: tokio::sync::Mutex::default(),
            uploads: Uploads::new(),
            calls: Mutex::default(),
            runtime: Handle::current(),
        })
    }

    pub(super) fn is_open(&self) -> bool {
        !self.first.sender.is_closed()
    }

    pub(super) async fn slot(&self, is_subscription: bool) -> Result<Slot, Reason> {
        if let Some(slot) = self.free_slot(is_subscription) {
            return Ok(slot);
        }
        let opened = timeout(OPEN_WITHIN, Box::pin(self.open(is_subscription))).await;
        opened.unwrap_or_else(|_| Err(unreachable(&self.url, "a further connection is not answered")))
    }

    /// A slot for a large request, and a guard to drop when that is written.
    pub(super) async fn upload(
        &self,
        bytes: usize,
        call_timeout: Duration,
    ) -> Result<(Slot, Writing), Reason> {
        let upload = self.uploads.begin(bytes, call_timeout).await?;
        let (slot, (writing, written)) = (self.slot_for_large().await?, oneshot::channel());
        let (channel, url) = (slot.channel.clone(), self.url.clone());
        // In a task, because the bytes of a cancelled call are still on the link.
        self.runtime.spawn(async move {
            let _ = written.await;
            let _counted = channel.slot(false);
            // Its answer shows that all bytes before it have arrived.
            let _ = channel.knock(&url, wire::PROBE).await;
            drop(upload);
        });
        Ok((slot, writing))
    }

    /// If their connection cannot be opened, large requests share the others for a while.
    async fn slot_for_large(&self) -> Result<Slot, Reason> {
        let mut large = self.large.lock().await;
        let (channel, dialled) = &mut *large;
        channel.take_if(|channel| channel.sender.is_closed());
        if channel.is_none() && dialled.is_none_or(|at| at.elapsed() > 2 * OPEN_WITHIN) {
            *dialled = Some(Instant::now());
            *channel = timeout(OPEN_WITHIN, Box::pin(self.dial_for_large())).await.ok().and_then(Result::ok);
        }
        let slot = channel.as_ref().and_then(|channel| channel.slot(false));
        drop(large);
        if let Some(slot) = slot { Ok(slot) } else { self.slot(false).await }
    }

    fn free_slot(&self, is_subscription: bool) -> Option<Slot> {
        let mut further = lock(&self.further);
        let is_quiet = self.first.streams.load(Relaxed) <= self.first.most_streams.load(Relaxed) / 2;
        let slot =
            [&self.first].into_iter().chain(&*further).find_map(|channel| channel.slot(is_subscription));
        further.retain(|channel| {
            !channel.sender.is_closed() && (!is_quiet || channel.streams.load(Relaxed) > 0)
        });
        slot
    }

    async fn open(&self, is_subscription: bool) -> Result<Slot, Reason> {
        let _one_at_a_time = self.opening.lock().await;
        if let Some(slot) = self.free_slot(is_subscription) {
            return Ok(slot);
        }
        let channel = Channel::dial(&self.transport, &self.url).await?;
        drop(channel.knock(&self.url, wire::PROBE).await?);
        let slot =
            channel.slot(is_subscription).ok_or_else(|| unreachable(&self.url, "it allows no streams"))?;
        lock(&self.further).push(channel);
        Ok(slot)
    }

    /// A ping could wait behind large requests for too long. None is sent while the peer's heartbeat arrives.
    async fn dial_for_large(&self) -> Result<Arc<Channel>, Reason> {
        let channel = Channel::dial(&self.transport, &self.url).await?;
        let (slot, mut beats) = (channel.slot(false), channel.knock(&self.url, wire::HEARTBEAT).await?);
        self.runtime.spawn(async move {
            while slot.as_ref().is_some_and(|slot| Arc::strong_count(&slot.channel) > 1)
                && let Some(Ok(_)) = poll_fn(|cx| Pin::new(&mut beats).poll_frame(cx)).await
            {}
        });
        Ok(channel)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        lock(&self.calls).iter().for_each(|(stream, _)| stream.retire());
    }
}

impl Channel {
    async fn dial(transport: &Transport, url: &str) -> Result<Arc<Self>, Reason> {
        let stream = transport.dial(url).await?;
        let handshake = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .keep_alive_while_idle(true)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .initial_stream_window_size(STREAM_WINDOW)
            // A batch of events then needs one frame, and one read.
            .max_frame_size(wire::BATCH_BYTES as u32)
            // Until the peer has said it. That of Envoy, and enough for the first probes of a large group.
            .initial_max_send_streams(1024)
            // Late answers to cancelled calls are normal.
            .max_local_error_reset_streams(None)
            .clone();
        let handshake = handshake.handshake(TokioIo::new(stream)).await;
        let (sender, driver) = handshake.map_err(|error| unreachable(url, error))?;
        let most_streams = AtomicUsize::new(driver.current_max_send_streams());
        let driver = Arc::new(Mutex::new(Some(driver)));
        let driven = driver.clone();
        tokio::spawn(poll_fn(move |cx| {
            let mut driver = lock(&driven);
            driver.take_if(|driver| Pin::new(driver).poll(cx).is_ready());
            if driver.is_some() { Poll::Pending } else { Poll::Ready(()) }
        }));
        Ok(Arc::new(Self { sender, driver, most_streams, streams: 0.into(), subscriptions: 0.into() }))
    }

    /// Sends an empty request. Any answer shows that the listener has kept a new connection: if a call found out, its outcome
    /// would be unknown.
    async fn knock(&self, url: &str, method: &str) -> Result<Incoming, Reason> {
        let knock = Request::post(format!("{url}{method}")).header(CONTENT_TYPE, "application/grpc");
        let knock = knock.body(Body::empty()).map_err(|error| unreachable(url, error))?;
        let answer = self.sender.clone().send_request(knock).await;
        Ok(answer.map_err(|error| unreachable(url, error))?.into_body())
    }

    fn slot(self: &Arc<Self>, is_subscription: bool) -> Option<Slot> {
        if let Ok(driver) = self.driver.try_lock()
            && let Some(driver) = &*driver
        {
            self.most_streams.store(driver.current_max_send_streams(), Relaxed);
        }
        let is_full = self.streams.load(Relaxed)
            >= self.most_streams.load(Relaxed).min(wire::STREAMS as usize)
            || is_subscription && self.subscriptions.load(Relaxed) >= SUBSCRIPTIONS;
        (!is_full).then(|| {
            self.streams.fetch_add(1, Relaxed);
            self.subscriptions.fetch_add(is_subscription.into(), Relaxed);
            Slot { channel: self.clone(), is_subscription }
        })
    }
}

impl Slot {
    pub(super) fn is_open(&self) -> bool {
        !self.channel.sender.is_closed()
    }

    pub(super) fn sender(&self) -> SendRequest<Body> {
        self.channel.sender.clone()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.channel.streams.fetch_sub(1, Relaxed);
        self.channel.subscriptions.fetch_sub(self.is_subscription.into(), Relaxed);
    }
}

fn unreachable(url: &str, why: impl std::fmt::Display) -> Reason {
    Reason::Unreachable(format!("{url}: {why}"))
}
