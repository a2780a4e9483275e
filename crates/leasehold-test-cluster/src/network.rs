//! Connections in memory. As in TCP, a cut link delays bytes and loses none.

use crate::{
    faults::{Active, Host, Kind},
    lock,
    log::LOG,
};
use futures_util::future::BoxFuture;
use leasehold_service::extension::{Io, Sockets};
use std::{
    collections::{HashMap, VecDeque},
    io,
    net::{Ipv4Addr, SocketAddrV4},
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    time::{Instant, Sleep, sleep, sleep_until},
};

/// How often a cut link is tried again.
const RETRANSMIT_EVERY: Duration = Duration::from_millis(200);
/// How far a narrow link can fall behind. Its backlog outlasts the fault, and must not outlast the recovery.
const LONGEST_BACKLOG: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Wires {
    pub(crate) faults: Active,
    pub(crate) listeners: Mutex<HashMap<Host, UnboundedSender<Box<dyn Io>>>>,
}

/// From the range for documentation. Nothing binds or dials it.
pub(crate) const fn address(host: Host) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::new(192, 0, 2, host), 7000)
}

impl Wires {
    fn is_cut(&self, from: Host, to: Host) -> bool {
        let is_alone = |kind| matches!(kind, Kind::CutLinks | Kind::Crash { with_host: true });
        from != to
            && (self.faults.has(to, is_alone)
                || self.faults.has(from, |kind| is_alone(kind) || kind == Kind::CutLinkTo(to)))
    }

    fn latency(&self, from: Host, to: Host) -> Duration {
        let of = |host| {
            self.faults
                .find(host, |kind| if let Kind::SlowLinks { latency } = kind { Some(latency) } else { None })
        };
        of(from).max(of(to)).filter(|_| from != to).unwrap_or_default()
    }

    /// How long a new connection takes, if a fault makes that slow.
    fn slow_dial(&self, (from, to): (Host, Host)) -> Option<Duration> {
        let of = |host| {
            self.faults.find(host, |kind| {
                if let Kind::SlowConnections { takes } = kind { Some(takes) } else { None }
            })
        };
        of(from).max(of(to)).filter(|_| from != to)
    }

    /// How long so many bytes keep a link busy.
    fn transmission(&self, from: Host, to: Host, bytes: usize) -> Duration {
        let of = |host| {
            self.faults.find(host, |kind| match kind {
                Kind::NarrowLinks { bytes_per_second } => {
                    Some(Duration::from_secs(bytes as u64) / bytes_per_second)
                }
                _ => None,
            })
        };
        of(from).max(of(to)).filter(|_| from != to).unwrap_or_default()
    }

    /// If the firewall of `to` stops a connection: whether it does so in silence.
    fn firewall(&self, from: Host, to: Host, is_open: bool) -> Option<bool> {
        self.faults.find(to, |kind| match kind {
            Kind::Firewall { is_silent, stops_itself, breaks_connections } => {
                ((from != to || stops_itself) && (!is_open || breaks_connections)).then_some(is_silent)
            }
            _ => None,
        })
    }
}

#[derive(Debug)]
pub(crate) struct HostSockets(pub(crate) Arc<Wires>, pub(crate) Host);

impl Sockets for HostSockets {
    fn listen(&self) -> UnboundedReceiver<Box<dyn Io>> {
        let (sender, accepted) = unbounded_channel();
        lock(&self.0.listeners).insert(self.1, sender);
        accepted
    }

    fn dial(&self, address: &str) -> BoxFuture<'_, io::Result<Box<dyn Io>>> {
        let (wires, from, address) = (&self.0, self.1, address.parse::<SocketAddrV4>());
        Box::pin(async move {
            let to = address.map_err(io::Error::other)?.ip().octets()[3];
            while wires.is_cut(from, to)
                || wires.is_cut(to, from)
                || wires.firewall(from, to, false) == Some(true)
            {
                sleep(RETRANSMIT_EVERY).await;
            }
            let slow = wires.slow_dial((from, to));
            sleep(slow.unwrap_or_else(|| 2 * wires.latency(from, to))).await;
            let ((up, from_dialler), (down, from_listener)) = (unbounded_channel(), unbounded_channel());
            let end = |own, peer, sent, received| -> Box<dyn Io> {
                let (wires, dialled) = (wires.clone(), (from, to));
                Box::new(End {
                    wires,
                    own,
                    peer,
                    dialled,
                    was_dialled_slowly: slow.is_some(),
                    sent,
                    received,
                    unread: None,
                    timer: None,
                    busy_until: Instant::now(),
                })
            };
            let listener = lock(&wires.listeners)
                .get(&to)
                .cloned()
                .filter(|_| wires.firewall(from, to, false).is_none());
            let accepted =
                listener.and_then(|listener| listener.send(end(to, from, Some(down), from_dialler)).ok());
            accepted.ok_or(io::ErrorKind::ConnectionRefused)?;
            Ok(end(from, to, Some(up), from_listener))
        })
    }
}

/// When it arrives, and its bytes. One without bytes ends the stream.
type Segment = (Instant, VecDeque<u8>);

struct End {
    wires: Arc<Wires>,
    own: Host,
    peer: Host,
    /// From which host, and to which.
    dialled: (Host, Host),
    was_dialled_slowly: bool,
    sent: Option<UnboundedSender<Segment>>,
    received: UnboundedReceiver<Segment>,
    unread: Option<Segment>,
    /// Made by the reader, so that it follows the clock of its process.
    timer: Option<Pin<Box<Sleep>>>,
    /// When all that it has written will have left.
    busy_until: Instant,
}

impl AsyncRead for End {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let end = self.get_mut();
        if end.unread.is_none() {
            end.unread = ready!(end.received.poll_recv(cx));
        }
        let (arrival, bytes) = end.unread.get_or_insert_with(|| (Instant::now(), VecDeque::new()));
        loop {
            if !end.was_dialled_slowly && end.wires.slow_dial(end.dialled).is_some() {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            match end.wires.firewall(end.dialled.0, end.dialled.1, true) {
                Some(false) => return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
                None if !end.wires.is_cut(end.peer, end.own) && *arrival <= Instant::now() => break,
                _ if *arrival <= Instant::now() => *arrival = Instant::now() + RETRANSMIT_EVERY,
                _ => {}
            }
            ready!(end.timer.insert(Box::pin(sleep_until(*arrival))).as_mut().poll(cx));
        }
        let count =
            io::Read::read(bytes, buffer.initialize_unfilled_to(bytes.len().min(buffer.remaining())))?;
        buffer.advance(count);
        end.unread.take_if(|(_, bytes)| bytes.is_empty());
        Poll::Ready(Ok(()))
    }
}

/// The windows of HTTP/2 bound what is unread.
impl AsyncWrite for End {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        // The sender learns of a closed connection only by reading, because its link may be cut.
        let Self { wires, own, peer, sent, busy_until, .. } = self.get_mut();
        if let Some(sent) = sent.as_ref().filter(|_| !bytes.is_empty()) {
            LOG.with_borrow_mut(|log| log.witness(bytes));
            let (now, takes) = (Instant::now(), wires.transmission(*own, *peer, bytes.len()));
            *busy_until =
                if takes.is_zero() { now } else { (now.max(*busy_until) + takes).min(now + LONGEST_BACKLOG) };
            let _ = sent.send((*busy_until + wires.latency(*own, *peer), bytes.to_vec().into()));
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().sent = None;
        Poll::Ready(Ok(()))
    }
}
