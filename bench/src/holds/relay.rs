//! A TCP relay that makes a server on loopback as far away as one on another host.
//!
//! One thread reads all connections, so that an event for a hundred clients wakes no hundred threads. Another delivers the
//! replies, because tokio's timers round up to whole milliseconds.

use crate::sync::lock;
use leasehold::store::{BootClock, Clock};
use leasehold_core::Moment;
use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, tcp::OwnedWriteHalf},
    sync::Mutex,
};

const BUFFER_BYTES: usize = 64 * 1024;

/// Sees the bytes that pass. Each connection has a clone for each direction.
pub(crate) trait Tap: Clone + Send + Sync + 'static {
    fn on_request(&mut self, _chunk: &[u8]) {}
    fn on_reply(&mut self, _chunk: &[u8]) {}
}

impl Tap for () {}

/// Bytes of the server on their way to a client.
struct Reply {
    /// When the link has carried its last byte.
    sent: Moment,
    chunk: Vec<u8>,
    client: Arc<Mutex<OwnedWriteHalf>>,
}

/// What all connections of a relay share, in both directions.
#[derive(Clone)]
struct Link {
    bytes_per_second: Option<u32>,
    busy_until: Arc<std::sync::Mutex<Moment>>,
    reply_tx: mpsc::Sender<Reply>,
}

impl Link {
    /// Returns when these bytes will have passed, behind all earlier ones.
    fn carry(&self, bytes: usize) -> Moment {
        let now = BootClock.now();
        let Some(rate) = self.bytes_per_second else { return now };
        let mut busy_until = lock(&self.busy_until);
        *busy_until = now.max(*busy_until).after(Duration::from_secs(bytes as u64) / rate);
        *busy_until
    }
}

/// Starts a relay that adds `latency` to each round trip. Its threads use the cores of the calling thread, and it listens until
/// the process ends.
pub(crate) fn start(server: SocketAddr, latency: Duration) -> io::Result<SocketAddr> {
    start_with_tap(server, latency, None, ())
}

/// With `bytes_per_second`, each reply also waits until all earlier requests and replies have passed at that rate.
pub(crate) fn start_with_tap(
    server: SocketAddr,
    latency: Duration,
    bytes_per_second: Option<u32>,
    tap: impl Tap,
) -> io::Result<SocketAddr> {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let handle = runtime.handle().clone();
    let (reply_tx, in_transit) = mpsc::channel();
    let link = Link { bytes_per_second, busy_until: Arc::new(BootClock.now().into()), reply_tx };
    thread::Builder::new().name("relay".to_owned()).spawn(move || {
        if let Err(error) = runtime.block_on(accept(listener, server, link, tap)) {
            eprintln!("the relay has ended: {error}");
        }
    })?;
    thread::Builder::new().name("relay".to_owned()).spawn(move || {
        for Reply { sent, chunk, client } in in_transit {
            thread::sleep(sent.after(latency).since(BootClock.now()));
            // The client may have left.
            let _ = handle.block_on(async { client.lock().await.write_all(&chunk).await });
        }
    })?;
    Ok(address)
}

async fn accept(
    listener: std::net::TcpListener,
    server: SocketAddr,
    link: Link,
    tap: impl Tap,
) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        let (client, _) = listener.accept().await?;
        if let Err(error) = relay(client, server, link.clone(), tap.clone()).await {
            eprintln!("the relay has dropped a connection: {error}");
        }
    }
}

/// Requests pass at once. Replies are delayed, and their delays overlap, as on a long line.
async fn relay(client: TcpStream, server: SocketAddr, link: Link, mut tap: impl Tap) -> io::Result<()> {
    let server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut from_client, to_client) = client.into_split();
    let (mut from_server, mut to_server) = server.into_split();
    let mut request_tap = tap.clone();
    let request_link = link.clone();
    tokio::spawn(async move {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(read @ 1..) = from_client.read(&mut buffer).await
            && to_server.write_all(&buffer[..read]).await.is_ok()
        {
            request_link.carry(read);
            request_tap.on_request(&buffer[..read]);
        }
    });
    tokio::spawn(async move {
        let client = Arc::new(Mutex::new(to_client));
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(read @ 1..) = from_server.read(&mut buffer).await {
            let chunk = buffer[..read].to_vec();
            tap.on_reply(&chunk);
            let _ = link.reply_tx.send(Reply { sent: link.carry(read), chunk, client: client.clone() });
        }
    });
    Ok(())
}
