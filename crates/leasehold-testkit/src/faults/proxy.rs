//! A TCP proxy that injects network faults.

mod connection;
mod framing;
mod line;
mod settings;

pub use framing::Framing;
pub use settings::Direction;

use leasehold_core::internal::sync::lock;
use settings::{Counts, ReplyFault, Settings, Trigger};
use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    net::TcpListener,
    sync::watch,
    task::{JoinHandle, JoinSet},
};

const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(10);

/// A proxy between clients and one server, on its own port. It forwards everything until a fault is set.
/// Dropping it closes all its connections.
///
/// Delays and black holes apply to open connections and to new ones.
///
/// Only one fault can wait for a command at a time: [`Proxy::cut_after`], [`Proxy::lose_reply_to`] and their
/// variants each replace the one that has not fired yet.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> std::io::Result<()> {
/// use leasehold_testkit::{Proxy, faults::Direction};
/// use tokio::io::{AsyncReadExt, AsyncWriteExt};
/// use tokio::net::{TcpListener, TcpStream};
///
/// let server = TcpListener::bind("127.0.0.1:0").await?;
/// let proxy = Proxy::start(server.local_addr()?).await?;
/// proxy.truncate(Direction::Up, 2);
///
/// let mut client = TcpStream::connect(proxy.addr()).await?;
/// client.write_all(b"PING").await?;
///
/// let (mut connection, _) = server.accept().await?;
/// let mut received = String::new();
/// connection.read_to_string(&mut received).await?;
/// assert_eq!(received, "PI");
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Proxy {
    addr: SocketAddr,
    shared: Arc<Shared>,
    accept_task: JoinHandle<()>,
}

/// The state that a [`Proxy`] shares with the tasks of its connections.
#[derive(Debug)]
struct Shared {
    upstream: SocketAddr,
    framing: Framing,
    // This is a watch channel, so that a delayed or held direction notices a change at once.
    settings: watch::Sender<Settings>,
    /// The fault that waits for a particular command. It is removed when it fires.
    trigger: Mutex<Option<Trigger>>,
    counts: Counts,
}

impl Proxy {
    /// Starts a proxy in front of `upstream`, which counts every chunk that a client sends as one command.
    ///
    /// # Errors
    /// If no port can be bound.
    pub async fn start(upstream: SocketAddr) -> io::Result<Self> {
        Self::framed(upstream, Framing::Chunks).await
    }

    /// Starts a proxy that uses `framing` to find where a command ends.
    ///
    /// # Errors
    /// If no port can be bound.
    pub async fn framed(upstream: SocketAddr, framing: Framing) -> io::Result<Self> {
        Self::listen((Ipv4Addr::LOCALHOST, 0).into(), upstream, framing).await
    }

    /// Like [`Proxy::start`], but listens at `addr`.
    ///
    /// # Errors
    /// If that address cannot be bound.
    pub async fn start_at(addr: SocketAddr, upstream: SocketAddr) -> io::Result<Self> {
        Self::listen(addr, upstream, Framing::Chunks).await
    }

    async fn listen(addr: SocketAddr, upstream: SocketAddr, framing: Framing) -> io::Result<Self> {
        let listener = TcpListener::bind(addr).await?;
        let addr = listener.local_addr()?;
        let shared = Arc::new(Shared {
            upstream,
            framing,
            settings: watch::Sender::new(Settings::default()),
            trigger: Mutex::default(),
            counts: Counts::default(),
        });
        let accept_task = tokio::spawn(accept_loop(listener, shared.clone()));
        Ok(Self { addr, shared, accept_task })
    }

    /// Returns the address to which clients connect.
    #[must_use]
    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Delays each chunk in this direction. The delays of successive chunks add up, as on a link with little
    /// bandwidth.
    pub fn delay(&self, direction: Direction, by: Duration) {
        self.update_settings(|settings| direction.for_each_way(|way| settings.lane_mut(way).delay = by));
    }

    /// Delays each byte in this direction, as on a long link. Unlike those of [`Proxy::delay`], these delays
    /// do not add up. A change also applies to the bytes that are in transit.
    pub fn latency(&self, direction: Direction, by: Duration) {
        self.update_settings(|settings| direction.for_each_way(|way| settings.lane_mut(way).latency = by));
    }

    /// Discards everything in this direction, while the TCP connections stay open. Discarded bytes are never
    /// delivered.
    pub fn blackhole(&self, direction: Direction) {
        self.update_settings(|settings| {
            direction.for_each_way(|way| settings.lane_mut(way).blackhole = true);
        });
    }

    /// Silences all open connections permanently and in both directions, while they stay open. New
    /// connections work. This simulates a firewall that has lost its connection table.
    pub fn forget(&self) {
        self.update_settings(|settings| settings.forget_epoch += 1);
    }

    /// Holds back everything in this direction until [`Proxy::heal`], like a partition that TCP survives.
    pub fn hold(&self, direction: Direction) {
        self.update_settings(|settings| direction.for_each_way(|way| settings.lane_mut(way).hold = true));
    }

    /// Closes each connection once it has carried `after` more bytes in this direction, even in the middle of
    /// a message.
    pub fn truncate(&self, direction: Direction, after: usize) {
        self.update_settings(|settings| {
            direction.for_each_way(|way| settings.lane_mut(way).truncate_after = Some(after));
            settings.truncate_epoch += 1;
        });
    }

    /// Resets every open connection.
    pub fn reset(&self) {
        self.update_settings(|settings| settings.reset_epoch += 1);
    }

    /// Resets new connections at once, as an overloaded server does.
    pub fn refuse(&self) {
        self.update_settings(|settings| settings.refuse = true);
    }

    /// Rejects the next `connections` connections, like a load balancer without a backend.
    ///
    /// The proxy waits for the client's first bytes, replies with `answer`, and closes the connection
    /// gracefully. Calling this again replaces both the count and the answer.
    pub fn turn_away(&self, connections: usize, answer: &[u8]) {
        self.update_settings(|settings| {
            settings.rejections_left = connections;
            settings.rejection = answer.into();
        });
    }

    /// Forwards the `k`th command from now, counted over all connections, and then resets its connection. So
    /// the client cannot know whether it was carried out. `k` counts from 1.
    pub fn cut_after_command(&self, k: u64) {
        self.cut_after(k, "");
    }

    /// As [`Proxy::cut_after_command`], for the `k`th command that contains `word`, such as the name of a
    /// command or a key. ASCII case is ignored. The proxy needs a framing that finds the end of a command.
    pub fn cut_after(&self, k: u64, word: &str) {
        self.set_trigger(Trigger { remaining: k, reply: ReplyFault::Cut, word: word.into() });
    }

    /// Forwards the `k`th command from now, counted over all connections, discards its reply, and resets the
    /// connection. `k` counts from 1.
    pub fn lose_reply(&self, k: u64) {
        self.lose_reply_to(k, "");
    }

    /// As [`Proxy::lose_reply`], for the `k`th command that contains `word`. ASCII case is ignored.
    /// Outstanding replies to earlier commands of that connection are lost too.
    pub fn lose_reply_to(&self, k: u64, word: &str) {
        self.set_trigger(Trigger { remaining: k, reply: ReplyFault::Lost, word: word.into() });
    }

    /// As [`Proxy::lose_reply_to`], but the client gets `answer` in place of the reply, and the connection is
    /// closed gracefully. This imitates a pooler that has lost its server.
    pub fn replace_reply_to(&self, k: u64, word: &str, answer: &[u8]) {
        self.set_trigger(Trigger {
            remaining: k,
            reply: ReplyFault::Replaced(answer.into()),
            word: word.into(),
        });
    }

    /// Clears all faults. Held bytes are delivered, but discarded ones are not, and connections silenced by
    /// [`Proxy::forget`] stay silent.
    pub fn heal(&self) {
        *lock(&self.shared.trigger) = None;
        self.update_settings(Settings::heal);
    }

    /// Returns how many connections clients have made, including refused and rejected ones.
    #[must_use]
    pub fn connections(&self) -> u64 {
        Counts::read(&self.shared.counts.connections)
    }

    /// Returns how many commands the proxy has begun to forward, even if a fault then held or discarded them.
    #[must_use]
    pub fn commands(&self) -> u64 {
        Counts::read(&self.shared.counts.commands)
    }

    /// Returns how many bytes were discarded. Assert on it, because a black hole that discarded nothing
    /// proves nothing.
    #[must_use]
    pub fn swallowed(&self) -> u64 {
        Counts::read(&self.shared.counts.swallowed)
    }

    /// Returns how many connections this proxy broke.
    #[must_use]
    pub fn broken(&self) -> u64 {
        Counts::read(&self.shared.counts.broken)
    }

    fn update_settings(&self, change: impl FnOnce(&mut Settings)) {
        self.shared.settings.send_modify(change);
    }

    fn set_trigger(&self, trigger: Trigger) {
        *lock(&self.shared.trigger) = Some(trigger);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accept_task.abort();
    }
}

async fn accept_loop(listener: TcpListener, shared: Arc<Shared>) {
    // Aborting this task drops the set, which closes every connection.
    let mut tasks = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((client, _)) => {
                Counts::add(&shared.counts.connections, 1);
                tasks.spawn(connection::serve(client, shared.clone()));
                // Reap finished connections, so that the set does not grow without bound.
                while tasks.try_join_next().is_some() {}
            }
            // The error may be temporary, such as a lack of file descriptors.
            Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
        }
    }
}
