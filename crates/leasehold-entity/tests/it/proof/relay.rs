//! A TCP relay that can deliver a request long after its sender has lost the connection. The testkit's proxy ends both sides
//! together. Messages are small here, so each comes in one piece.

use leasehold_testkit::steps::within;
use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::{oneshot, watch},
    task::JoinSet,
};

pub(super) struct Relay {
    pub(super) addr: SocketAddr,
    shared: Arc<Shared>,
    _listener: JoinSet<()>,
}

struct Shared {
    upstream: watch::Sender<Option<SocketAddr>>,
    /// What each successful answer contains.
    answer: &'static str,
    /// For the next request that contains the text.
    order: Mutex<Option<(&'static str, Order)>>,
}

enum Order {
    HoldBack(oneshot::Sender<HeldRequest>),
    LoseAnswer(oneshot::Sender<()>),
}

/// A request that has not reached the server, and the server's side of its connection.
pub(super) struct HeldRequest {
    bytes: Vec<u8>,
    server: TcpStream,
    answer: &'static str,
}

impl Relay {
    pub(super) async fn start(answer: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let shared = Arc::new(Shared { upstream: watch::Sender::new(None), answer, order: Mutex::default() });
        let mut relay =
            Self { addr: listener.local_addr().unwrap(), shared: shared.clone(), _listener: JoinSet::new() };
        relay._listener.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(shared.clone().serve(client));
            }
        });
        relay
    }

    /// Connections wait until this is known.
    pub(super) fn forward_to(&self, upstream: SocketAddr) {
        self.shared.upstream.send_replace(Some(upstream));
    }

    /// Keeps the next request that contains `text`, and disconnects its sender.
    pub(super) fn hold_back(&self, text: &'static str) -> impl Future<Output = HeldRequest> + use<> {
        self.order(text, Order::HoldBack)
    }

    /// Disconnects the sender of the next request that contains `text`, in place of a successful answer.
    pub(super) fn lose_answer(&self, text: &'static str) -> impl Future<Output = ()> + use<> {
        self.order(text, Order::LoseAnswer)
    }

    fn order<T>(
        &self,
        text: &'static str,
        order: fn(oneshot::Sender<T>) -> Order,
    ) -> impl Future<Output = T> + use<T> {
        let (sender, done) = oneshot::channel();
        *self.shared.order.lock().unwrap() = Some((text, order(sender)));
        async { within(done).await.expect("the connection has ended before the fault") }
    }
}

impl Shared {
    async fn serve(self: Arc<Self>, mut client: TcpStream) -> io::Result<()> {
        let upstream = self.upstream.subscribe().wait_for(Option::is_some).await.unwrap().unwrap();
        let mut server = TcpStream::connect(upstream).await?;
        client.set_nodelay(true).and_then(|()| server.set_nodelay(true))?;
        let (mut up, mut down, mut losing) =
            (vec![0; 1 << 20], vec![0; 1 << 16], None::<oneshot::Sender<()>>);
        loop {
            tokio::select! {
                read = client.read(&mut up) => {
                    let bytes @ [_, ..] = &up[..read?] else { return Ok(()) };
                    let order = self.order.lock().unwrap().take_if(|(text, _)| contains(bytes, text));
                    match order {
                        Some((_, Order::HoldBack(held))) => {
                            let _ = held.send(HeldRequest { bytes: bytes.into(), server, answer: self.answer });
                            return Ok(());
                        }
                        Some((_, Order::LoseAnswer(lost))) => losing = Some(lost),
                        None => {}
                    }
                    // The last answers of a server that has closed are still to be passed on.
                    let _ = server.write_all(bytes).await;
                }
                read = server.read(&mut down) => {
                    let Ok(bytes @ [_, ..]) = read.map(|length| &down[..length]) else { break };
                    if let Some(lost) = losing.take_if(|_| contains(bytes, self.answer)) {
                        let _ = lost.send(());
                        return Ok(());
                    }
                    client.write_all(bytes).await?;
                }
            }
        }
        // A close with unread bytes would be a reset, which can overtake answers.
        client.shutdown().await?;
        tokio::io::copy(&mut client, &mut tokio::io::sink()).await.map(drop)
    }
}

impl HeldRequest {
    /// For a request that may fail, or whose term may have ended. The connection stays until the server closes it.
    pub(super) async fn send(mut self) {
        self.server.write_all(&self.bytes).await.unwrap();
        tokio::spawn(async move { tokio::io::copy(&mut self.server, &mut tokio::io::sink()).await });
    }

    /// Waits until the server has carried it out with success.
    pub(super) async fn deliver(mut self) {
        self.server.write_all(&self.bytes).await.unwrap();
        let mut received = Vec::new();
        while !contains(&received, self.answer) {
            let read = within(self.server.read_buf(&mut received)).await.unwrap();
            assert!(read > 0, "the server has closed after {:?}", String::from_utf8_lossy(&received));
        }
    }
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|part| part == text.as_bytes())
}
