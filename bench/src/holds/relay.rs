//! A TCP relay that makes a server on loopback as far away as one on another host.
//!
//! One thread reads all connections, so that an event for a hundred clients wakes no hundred threads. Another delivers the
//! replies, because tokio's timers round up to whole milliseconds.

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
    sent: Moment,
    chunk: Vec<u8>,
    client: Arc<Mutex<OwnedWriteHalf>>,
}

/// Starts a relay that adds `latency` to each round trip. Its threads use the cores of the calling thread, and it listens until
/// the process ends.
pub(crate) fn start(server: SocketAddr, latency: Duration) -> io::Result<SocketAddr> {
    start_with_tap(server, latency, ())
}

pub(crate) fn start_with_tap(server: SocketAddr, latency: Duration, tap: impl Tap) -> io::Result<SocketAddr> {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let handle = runtime.handle().clone();
    let (line, in_transit) = mpsc::channel();
    thread::Builder::new().name("relay".to_owned()).spawn(move || {
        if let Err(error) = runtime.block_on(accept(listener, server, line, tap)) {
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
    line: mpsc::Sender<Reply>,
    tap: impl Tap,
) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        let (client, _) = listener.accept().await?;
        if let Err(error) = relay(client, server, line.clone(), tap.clone()).await {
            eprintln!("the relay has dropped a connection: {error}");
        }
    }
}

/// Requests pass at once. Replies are delayed, and their delays overlap, as on a long line.
async fn relay(
    client: TcpStream,
    server: SocketAddr,
    line: mpsc::Sender<Reply>,
    mut tap: impl Tap,
) -> io::Result<()> {
    let server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut from_client, to_client) = client.into_split();
    let (mut from_server, mut to_server) = server.into_split();
    let mut request_tap = tap.clone();
    tokio::spawn(async move {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(read @ 1..) = from_client.read(&mut buffer).await
            && to_server.write_all(&buffer[..read]).await.is_ok()
        {
            request_tap.on_request(&buffer[..read]);
        }
    });
    tokio::spawn(async move {
        let client = Arc::new(Mutex::new(to_client));
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(read @ 1..) = from_server.read(&mut buffer).await {
            let chunk = buffer[..read].to_vec();
            tap.on_reply(&chunk);
            let _ = line.send(Reply { sent: BootClock.now(), chunk, client: client.clone() });
        }
    });
    Ok(())
}
