//! How connections are made and secured.

#[cfg(feature = "tls")]
mod certificate;
#[cfg(feature = "tls")]
mod tls;

use crate::{NetworkError, Reason, TARGET};
use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use http::uri::Authority;
use std::{
    fmt, io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream, lookup_host},
    sync::mpsc::UnboundedReceiver,
    time::timeout,
};

/// How long an attempt to connect may be unanswered before another begins beside it.
const HEDGE_DELAY: Duration = Duration::from_secs(1);

/// How replicas reach each other. All replicas of a service must use the same kind of transport. An address
/// with another scheme is refused, so an entry in the store cannot turn TLS off.
///
/// See [`Network`](crate::Network#examples) for an example.
#[derive(Debug, Clone)]
pub struct Transport(Kind);

#[derive(Debug, Clone)]
enum Kind {
    InProcess,
    Loopback,
    Plaintext,
    #[cfg(feature = "tls")]
    Tls(Arc<tls::Tls>),
    Simulated(Arc<dyn Sockets>),
}

/// One end of a connection.
pub trait Io: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// A replacement for the TCP sockets of one host, for simulated networks.
pub trait Sockets: fmt::Debug + Send + Sync + std::panic::RefUnwindSafe {
    /// Listens for connections until the returned receiver is dropped.
    fn listen(&self) -> UnboundedReceiver<Box<dyn Io>>;

    /// Connects to `HOST:PORT`.
    fn dial(&self, address: &str) -> BoxFuture<'_, io::Result<Box<dyn Io>>>;
}

/// A source of incoming connections.
pub(crate) enum Listener {
    Tcp(TcpListener),
    /// The connections of a simulated network, and the local address, which stands in for that of each peer.
    Simulated(UnboundedReceiver<Box<dyn Io>>, SocketAddr),
}

impl Listener {
    pub(crate) async fn accept(&mut self) -> io::Result<(Box<dyn Io>, SocketAddr)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, peer) = listener.accept().await?;
                // `set_nodelay` fails only for a connection that has broken already.
                let _ = stream.set_nodelay(true);
                Ok((Box::new(stream), peer))
            }
            Self::Simulated(accepted, local_address) => {
                Ok((accepted.recv().await.ok_or(io::ErrorKind::NotConnected)?, *local_address))
            }
        }
    }
}

/// Whether other replicas would accept this replica's certificate now.
#[cfg_attr(not(feature = "tls"), allow(dead_code, reason = "only constructed with TLS"))]
pub(crate) struct CertificateStatus {
    /// Why callers refuse the certificate, if they do.
    pub(crate) refusal: Option<String>,
    /// Whether listeners accept it as a client certificate.
    pub(crate) can_call: bool,
    /// The time until the certificate expires, if that is soon.
    pub(crate) expires_in: Option<Duration>,
}

/// Parses `HOST` or `HOST:PORT`. Returns `None` for anything else, such as port 0 or `USER@HOST`.
fn split_host_port(address: &str, default_port: u16) -> Option<(String, u16)> {
    let authority = address.parse::<Authority>().ok()?;
    let host = authority.host();
    if host.is_empty() {
        return None;
    }
    let port = match authority.port_u16() {
        None if host == address => default_port,
        Some(port @ 1..) if !address.contains('@') => port,
        _ => return None,
    };
    Some((host.to_owned(), port))
}

/// Runs `attempt` with the numbers from 0, and begins the next one after each [`HEDGE_DELAY`] without an
/// outcome. Returns the first success, or the failure of the last attempt that was running. The caller must
/// limit the time.
///
/// TCP repeats an unanswered handshake less and less often, so a single attempt would notice the end of an
/// outage late.
async fn hedged<T, F: Future<Output = io::Result<T>>>(attempt: impl Fn(usize) -> F) -> io::Result<T> {
    let mut running = FuturesUnordered::new();
    let mut number = 0;
    loop {
        running.push(attempt(number));
        number += 1;
        while let Ok(Some(result)) = timeout(HEDGE_DELAY, running.next()).await {
            if result.is_ok() || running.is_empty() {
                return result;
            }
        }
    }
}

impl Transport {
    /// Uses TCP without encryption, between the processes of one host. It refuses to bind or dial a
    /// non-loopback address. Every user of the host can call.
    #[must_use]
    pub const fn loopback() -> Self {
        Self(Kind::Loopback)
    }

    /// Uses TCP without encryption or authentication, for a service mesh that adds both. Whoever reaches the
    /// port can call. A network that listens with this transport logs a warning. A mesh protects these calls
    /// only if it is set up as
    /// [`docs/guide/running.md`](https://docs.rs/crate/leasehold-service/latest/source/docs/guide/running.md)
    /// says.
    #[must_use]
    pub const fn insecure_plaintext() -> Self {
        Self(Kind::Plaintext)
    }

    /// Connects the nodes within this process, without sockets. Each of them must use this transport. It is
    /// meant for tests, and works with tokio's paused clock. `listen` and `advertise` are not needed, and are
    /// ignored.
    #[must_use]
    pub const fn in_process() -> Self {
        Self(Kind::InProcess)
    }

    pub(crate) fn simulated(sockets: Arc<dyn Sockets>) -> Self {
        Self(Kind::Simulated(sockets))
    }

    pub(crate) const fn is_in_process(&self) -> bool {
        matches!(self.0, Kind::InProcess)
    }

    pub(crate) const fn scheme(&self) -> &'static str {
        match self.0 {
            Kind::InProcess => "in-process:",
            Kind::Loopback | Kind::Plaintext | Kind::Simulated(_) => "http://",
            #[cfg(feature = "tls")]
            Kind::Tls(_) => "https://",
        }
    }

    /// Resolves `HOST:PORT`. Fails with `PermissionDenied` for an address that this transport must not use.
    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        let addresses: Vec<_> = lookup_host(address).await?.collect();
        if matches!(self.0, Kind::Loopback) && !addresses.iter().all(|addr| addr.ip().is_loopback()) {
            let why = "`Transport::loopback` allows only loopback addresses; use `Transport::mutual_tls`";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        }
        Ok(addresses)
    }

    /// Listens on `address`, and returns the listener with its actual address. With TLS, this fails if
    /// callers would refuse the certificate. With [`Self::insecure_plaintext`], it logs a warning.
    pub(crate) async fn bind(&self, address: &str) -> Result<(Listener, SocketAddr), NetworkError> {
        match &self.0 {
            Kind::Plaintext => {
                tracing::warn!(
                    target: TARGET, address,
                    "listening without TLS: whoever reaches the port can call"
                );
            }
            #[cfg(feature = "tls")]
            Kind::Tls(tls) => tls.check_own_certificate()?,
            Kind::InProcess | Kind::Loopback | Kind::Simulated(_) => {}
        }
        let listen = async {
            if let Kind::Simulated(sockets) = &self.0 {
                let local_address = address.parse().map_err(io::Error::other)?;
                return Ok((Listener::Simulated(sockets.listen(), local_address), local_address));
            }
            let listener = TcpListener::bind(&*self.resolve(address).await?).await?;
            listener.local_addr().map(|bound| (Listener::Tcp(listener), bound))
        };
        listen.await.map_err(|error| NetworkError::Listen { address: address.into(), error })
    }

    /// Returns the URL that others dial: the `advertised` address, or else the `bound` one. Fails if they
    /// could not reach this process there.
    pub(crate) fn url(&self, bound: SocketAddr, advertised: Option<&str>) -> Result<String, NetworkError> {
        let text = advertised.map_or_else(|| bound.to_string(), str::to_owned);
        let refuse = |why| Err(NetworkError::Config(format!("cannot advertise {text:?}: {why}")));
        // A bare IP address goes through `SocketAddr`, which adds the brackets that IPv6 needs in a URL.
        let address = match text.parse::<IpAddr>() {
            Ok(ip) => SocketAddr::new(ip, bound.port()).to_string(),
            Err(_) => text.clone(),
        };
        let Some((host, port)) = split_host_port(&address, bound.port()) else {
            return refuse("write HOST or HOST:PORT");
        };

        let ip = host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
        let is_loopback = ip.is_some_and(|ip| ip.is_loopback()) || host.eq_ignore_ascii_case("localhost");
        if ip.is_some_and(|ip| ip.is_unspecified()) {
            refuse("nobody can dial a wildcard; give `advertise` the address of this host")
        } else if is_loopback && !bound.ip().is_loopback() {
            refuse("other hosts would dial themselves; advertise another address, or listen on loopback")
        } else if !is_loopback && matches!(self.0, Kind::Loopback) {
            refuse("`Transport::loopback` allows only loopback addresses")
        } else {
            Ok(format!("{}{host}:{port}", self.scheme()))
        }
    }

    /// Returns the certificate that this replica presents to peers, as DER, or `None` without TLS.
    pub(crate) fn own_certificate(&self) -> Option<Vec<u8>> {
        #[cfg(feature = "tls")]
        if let Kind::Tls(tls) = &self.0 {
            return Some(tls.own_certificate());
        }
        None
    }

    /// Reloads and checks this replica's certificate. Returns `None` without TLS.
    pub(crate) async fn check_certificate(&self) -> Option<CertificateStatus> {
        #[cfg(feature = "tls")]
        if let Kind::Tls(tls) = &self.0 {
            return Some(tls.check().await);
        }
        None
    }

    /// Runs the server's TLS handshake, if there is TLS. Returns the stream, and the verified certificate of
    /// the peer as DER.
    pub(crate) async fn accept(&self, stream: Box<dyn Io>) -> io::Result<(Box<dyn Io>, Option<Vec<u8>>)> {
        #[cfg(feature = "tls")]
        if let Kind::Tls(tls) = &self.0 {
            return tls.accept(stream).await;
        }
        Ok((stream, None))
    }

    /// Strips the scheme from `url`. Fails if it is not the scheme of this transport.
    pub(crate) fn address_in<'a>(&self, url: &'a str) -> Result<&'a str, Reason> {
        let scheme = self.scheme();
        url.strip_prefix(scheme).ok_or_else(|| {
            Reason::Untrusted(format!("it listens on `{url}`, but this replica's transport is `{scheme}`"))
        })
    }

    /// Looks up `HOST:PORT`, and connects to it. Each attempt begins with another of its addresses, because
    /// one of them may be silent.
    async fn connect(&self, address: &str, attempt: usize) -> io::Result<TcpStream> {
        let mut addresses = self.resolve(address).await?;
        let first = attempt.checked_rem(addresses.len()).unwrap_or(0);
        addresses.rotate_left(first);
        TcpStream::connect(&*addresses).await
    }

    /// Connects to `url`, and runs the client's TLS handshake if there is TLS. That is done only once, because
    /// it would add to the load of a slow peer. The caller must limit the time.
    pub(crate) async fn dial(&self, url: &str) -> Result<Box<dyn Io>, Reason> {
        let address = self.address_in(url)?;
        let connect = async {
            if let Kind::Simulated(sockets) = &self.0 {
                return hedged(|_| sockets.dial(address)).await;
            }
            let stream = hedged(|attempt| self.connect(address, attempt)).await?;
            stream.set_nodelay(true)?;
            #[cfg(feature = "tls")]
            if let Kind::Tls(tls) = &self.0 {
                return tls.connect(stream).await;
            }
            io::Result::Ok(Box::new(stream) as Box<dyn Io>)
        };
        connect.await.map_err(|error| match error.kind() {
            // rustls reports all its errors as invalid data.
            io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidData => {
                Reason::Untrusted(format!("{url}: {error}"))
            }
            _ => Reason::Unreachable(format!("{url}: {error}")),
        })
    }
}
