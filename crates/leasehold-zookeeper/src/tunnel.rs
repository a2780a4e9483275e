//! Loopback tunnels for what the ZooKeeper client lacks: TLS, a correctly ordered login, and `TCP_NODELAY`.
//!
//! The client's TLS feature enables a second rustls crypto provider, which makes other users of rustls in the
//! same program panic. The client cannot be given an existing stream either. So it connects to a loopback
//! port, and this process forwards the connection to a member of the ensemble.
//!
//! Other processes can reach that port too. So if a client certificate is configured, a tunnel forwards only
//! the connections that this process has made.

use leasehold_core::driver::address::Host;
use leasehold_net::{Dialer, TlsClient};
use std::{
    fs, io,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::{self, Command, Stdio},
    sync::Arc,
    thread,
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy},
    net::{TcpListener, TcpStream, tcp::ReadHalf},
    sync::oneshot,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_rustls::{TlsConnector, client::TlsStream, rustls::pki_types::ServerName};

/// The time limit for each step of connecting to a member. It only ends abandoned attempts, because the
/// ZooKeeper client gives up sooner.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause after a failure to accept, such as a lack of file descriptors.
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The size of the buffer through which requests are forwarded.
const BUFFER_BYTES: usize = 8 * 1024;

/// A loopback listener for each member. Dropping this value closes the listeners.
pub(crate) struct Tunnels {
    /// The local address of each member's tunnel, in the order of the members.
    pub(crate) local_addresses: Vec<SocketAddr>,
    _listeners: JoinSet<()>,
}

impl Tunnels {
    /// Starts a tunnel to each member. Fails if a port cannot be bound, or if a client certificate is
    /// configured and this host cannot tell which process owns a socket.
    pub(crate) async fn open(members: &[Host], tls: Option<&TlsClient>) -> io::Result<Self> {
        // On Windows, the tunnel cannot tell which process has connected, so any could use the certificate.
        if has_client_certificate(tls) && cfg!(windows) {
            return Err(io::Error::other(
                "a client certificate for ZooKeeper is not supported on Windows: log in with a password",
            ));
        }
        if has_client_certificate(tls) && !Path::new(SOCKET_TABLE).exists() && !Path::new(LSOF).exists() {
            return Err(io::Error::other(format!(
                "a client certificate for ZooKeeper needs {SOCKET_TABLE} or {LSOF}"
            )));
        }

        let mut local_addresses = Vec::new();
        let mut listeners = JoinSet::new();
        for member in members {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
            local_addresses.push(listener.local_addr()?);
            listeners.spawn(accept_loop(listener, member.clone(), tls.cloned()));
        }
        Ok(Self { local_addresses, _listeners: listeners })
    }
}

/// Forwards each connection that `listener` accepts to `member`.
async fn accept_loop(listener: TcpListener, member: Host, tls: Option<TlsClient>) {
    let dialer = Dialer::default();
    loop {
        match listener.accept().await {
            Ok((client, _)) => {
                tokio::spawn(forward(client, member.clone(), tls.clone(), dialer.clone()));
            }
            Err(_) => sleep(ACCEPT_RETRY_PAUSE).await,
        }
    }
}

/// Opens a TLS connection to a member. The configuration is built each time, to pick up rotated certificates.
pub(crate) async fn connect(
    member: &Host,
    tls: &TlsClient,
    dialer: &Dialer,
) -> io::Result<TlsStream<TcpStream>> {
    let name = match &tls.server_name {
        Some(name) => name.clone(),
        None => ServerName::try_from(member.name.clone()).map_err(io::Error::other)?,
    };
    let connector = TlsConnector::from(Arc::new(tls.config().map_err(io::Error::other)?));
    connector.connect(name, dial(member, dialer).await?).await
}

/// Opens a plain TCP connection to a member.
pub(crate) async fn dial(member: &Host, dialer: &Dialer) -> io::Result<TcpStream> {
    let stream = dialer
        .connect(&member.name, member.port, |_| false, |address, _| TcpStream::connect(address))
        .await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn has_client_certificate(tls: Option<&TlsClient>) -> bool {
    tls.is_some_and(|tls| tls.files.client.is_some())
}

/// Connects to `member`, and relays an accepted connection to it. If a client certificate is configured,
/// connections from other processes are closed instead.
async fn forward(client: TcpStream, member: Host, tls: Option<TlsClient>, dialer: Dialer) -> io::Result<()> {
    // The local and peer addresses as the connecting socket sees them, which is the reverse of our view.
    let ends = [client.peer_addr()?, client.local_addr()?];
    // Any process of this host can reach the port, and must not get to use our certificate.
    if has_client_certificate(tls.as_ref()) && !owns_socket_async(ends).await? {
        return Ok(());
    }

    client.set_nodelay(true)?;
    // A store has one session, so it connects again only if the previous connection has failed, or is silent.
    dialer.doubt();
    match &tls {
        Some(tls) => relay(client, timeout(HANDSHAKE_TIMEOUT, connect(&member, tls, &dialer)).await??).await,
        None => relay(client, timeout(HANDSHAKE_TIMEOUT, dial(&member, &dialer)).await??).await,
    }
}

/// Copies bytes in both directions, until either side closes.
async fn relay(mut client: TcpStream, member: impl AsyncRead + AsyncWrite) -> io::Result<()> {
    let (mut responses, mut to_member) = tokio::io::split(member);
    let (mut requests, mut to_client) = client.split();

    // The client sends its login without waiting for the response to its session request. A server that uses
    // Netty, as all TLS servers do, may answer the login first, and the client cannot handle that order. So
    // hold the login back until the session response starts to arrive.
    let handshake = async {
        // Forward one length-prefixed request, and then the first byte of its response.
        let length = requests.read_u32().await?;
        to_member.write_u32(length).await?;
        copy(&mut (&mut requests).take(length.into()), &mut to_member).await?;
        to_client.write_u8(responses.read_u8().await?).await
    };
    timeout(HANDSHAKE_TIMEOUT, handshake).await??;

    // Stop as soon as either direction ends, because a silent member never closes its side.
    tokio::select! {
        result = forward_requests(requests, to_member) => result,
        result = copy(&mut responses, &mut to_client) => result.map(drop),
    }
}

/// Copies the client's bytes to the member until the client closes. Unlike [`copy`], avoids delayed ACKs on
/// Linux.
async fn forward_requests(
    mut requests: ReadHalf<'_>,
    mut to_member: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    while let count @ 1.. = requests.read(&mut buffer).await? {
        // The client's socket holds the next request back until this one is acknowledged, which Linux would
        // delay by 40 ms. So acknowledge at once. The option is not permanent, and is set after each read.
        #[cfg(target_os = "linux")]
        requests.as_ref().set_quickack(true).ok();
        to_member.write_all(&buffer[..count]).await?;
        to_member.flush().await?;
    }
    Ok(())
}

/// Linux's table of TCP sockets.
const SOCKET_TABLE: &str = "/proc/self/net/tcp";
/// The path of `lsof` on macOS, which has no `/proc`. It is not looked up in `PATH`, because its output
/// decides who may use the client certificate.
const LSOF: &str = "/usr/sbin/lsof";

/// Runs [`owns_socket`] on a new thread. Tokio's blocking pool is not used, because the application may fill
/// it.
async fn owns_socket_async(ends: [SocketAddr; 2]) -> io::Result<bool> {
    let (result_tx, result_rx) = oneshot::channel();
    thread::Builder::new().spawn(move || result_tx.send(owns_socket(ends)))?;
    result_rx.await.map_err(io::Error::other)?
}

/// Whether this process owns the socket whose local and peer addresses are `ends`.
fn owns_socket(ends: [SocketAddr; 2]) -> io::Result<bool> {
    if Path::new(SOCKET_TABLE).exists() {
        owns_socket_via_proc(ends)
    } else {
        owns_socket_via_lsof(LSOF.as_ref(), ends)
    }
}

/// Searches for the socket among those that `lsof` lists for this process.
fn owns_socket_via_lsof(lsof: &Path, [local, peer]: [SocketAddr; 2]) -> io::Result<bool> {
    // The options list each TCP socket of this process, with numbers in place of names.
    let mut command = Command::new(lsof);
    command.args(["-nP", "-Fn", "-a", "-iTCP", "-p", &process::id().to_string()]);
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let sockets = child.stdout.take().map(io::read_to_string);
    // An error is ignored, because the `leasehold` command reaps all its children, and may have reaped this
    // one.
    let _ = child.wait();
    let socket = format!("n{local}->{peer}");
    Ok(sockets.transpose()?.is_some_and(|sockets| sockets.lines().any(|line| line == socket)))
}

/// Looks up the socket's inode in [`SOCKET_TABLE`], and searches this process's file descriptors for it.
fn owns_socket_via_proc(ends: [SocketAddr; 2]) -> io::Result<bool> {
    /// The kernel may skip a row while other sockets close, so a missing row is looked up again.
    const MAX_TABLE_READS: usize = 3;
    /// The column of the local address, which the peer's address follows.
    const LOCAL_ADDRESS_COLUMN: usize = 1;
    const INODE_COLUMN: usize = 9;

    let hex_ends = ends.map(|end| match end {
        SocketAddr::V4(end) => format!("{:08X}:{:04X}", u32::from_ne_bytes(end.ip().octets()), end.port()),
        // The tunnels listen only on IPv4. An empty string matches no row.
        SocketAddr::V6(_) => String::new(),
    });
    for _ in 0..MAX_TABLE_READS {
        let table = fs::read_to_string(SOCKET_TABLE)?;
        let row = table
            .lines()
            .find(|row| row.split_whitespace().skip(LOCAL_ADDRESS_COLUMN).take(hex_ends.len()).eq(&hex_ends));
        if let Some(inode) = row.and_then(|row| row.split_whitespace().nth(INODE_COLUMN)) {
            let socket = format!("socket:[{inode}]");
            let mut open_files =
                fs::read_dir("/proc/self/fd")?.flatten().flat_map(|file| fs::read_link(file.path()));
            return Ok(open_files.any(|file| file.as_os_str() == &*socket));
        }
    }
    Ok(false)
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;
    use std::{net, os::fd::OwnedFd};

    #[test]
    fn detects_socket_ownership() {
        assert_detects_ownership(owns_socket);
        let lsof = leasehold_testkit::needs::program("lsof", "lsof");
        assert_detects_ownership(|ends| owns_socket_via_lsof(&lsof, ends));
    }

    fn assert_detects_ownership(owns_socket: impl Fn([SocketAddr; 2]) -> io::Result<bool>) {
        let listener = net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client = net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let ends = [client.local_addr().unwrap(), client.peer_addr().unwrap()];
        let accepted = listener.accept().unwrap();
        assert!(owns_socket(ends).unwrap());
        let mut other = Command::new("cat").stdin(OwnedFd::from(client)).spawn().unwrap();
        assert!(!owns_socket(ends).unwrap());
        drop(accepted);
        other.wait().unwrap();
    }
}
