//! The simulated network between replicas. As in TCP, a cut link delays bytes and loses none.
//!
//! A connection is a pair of channels. The writer stamps each segment with its arrival time. The reader holds
//! the segment back until then, and for as long as a fault blocks the link.

use crate::{
    faults::{ActiveFaults, Host, Kind},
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
const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(200);
/// The longest queueing delay of a link with little bandwidth. The backlog outlasts the fault, and must drain
/// within the time that a test allows the cluster to recover.
const MAX_BACKLOG: Duration = Duration::from_secs(10);

/// The state of the network that all hosts share.
#[derive(Debug, Default)]
pub(crate) struct Links {
    pub(crate) faults: ActiveFaults,
    /// The accept queue of each host that listens.
    pub(crate) listeners: Mutex<HashMap<Host, UnboundedSender<Box<dyn Io>>>>,
}

/// Returns the address of a host, in the range that is reserved for documentation. No real socket uses it.
pub(crate) const fn address(host: Host) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::new(192, 0, 2, host), 7000)
}

impl Links {
    /// Returns whether traffic in the direction from `from` to `to` is blocked.
    fn is_cut(&self, from: Host, to: Host) -> bool {
        let is_isolated = |kind| matches!(kind, Kind::CutLinks | Kind::Crash { with_host: true });
        from != to
            && (self.faults.has(to, is_isolated)
                || self.faults.has(from, |kind| is_isolated(kind) || kind == Kind::CutLinkTo(to)))
    }

    /// Returns whether an attempt to connect gets no response at all.
    fn drops_handshake(&self, endpoints: Endpoints) -> bool {
        self.is_cut(endpoints.from, endpoints.to)
            || self.is_cut(endpoints.to, endpoints.from)
            || self.firewall(endpoints, ConnectionState::New) == Verdict::Drop
    }

    /// Returns the longer of the delays that `pick` finds at the two ends of a link. A host reaches itself
    /// without delay.
    fn delay(&self, from: Host, to: Host, pick: impl Fn(Kind) -> Option<Duration>) -> Option<Duration> {
        if from == to {
            return None;
        }
        self.faults.find(from, &pick).max(self.faults.find(to, &pick))
    }

    /// Returns the one-way latency of a link, which is zero without a fault.
    fn latency(&self, from: Host, to: Host) -> Duration {
        let pick = |kind| if let Kind::SlowLinks { latency } = kind { Some(latency) } else { None };
        self.delay(from, to, pick).unwrap_or_default()
    }

    /// Returns how long a new connection takes, if a fault makes that slow.
    fn slow_dial_time(&self, Endpoints { from, to }: Endpoints) -> Option<Duration> {
        let pick = |kind| if let Kind::SlowConnections { takes } = kind { Some(takes) } else { None };
        self.delay(from, to, pick)
    }

    /// Returns how long a link takes to transmit `bytes`.
    fn transmission_time(&self, from: Host, to: Host, bytes: usize) -> Duration {
        let pick = |kind| match kind {
            Kind::NarrowLinks { bytes_per_second } => {
                Some(Duration::from_secs(bytes as u64) / bytes_per_second)
            }
            _ => None,
        };
        self.delay(from, to, pick).unwrap_or_default()
    }

    /// Returns what the firewall of the dialled host does to a connection.
    fn firewall(&self, Endpoints { from, to }: Endpoints, state: ConnectionState) -> Verdict {
        let verdict = self.faults.find(to, |kind| {
            let Kind::Firewall { is_silent, stops_itself, breaks_connections } = kind else { return None };
            let applies_to_source = from != to || stops_itself;
            let applies_to_state = state == ConnectionState::New || breaks_connections;
            if !applies_to_source || !applies_to_state {
                return None;
            }
            Some(if is_silent { Verdict::Drop } else { Verdict::Reject })
        });
        verdict.unwrap_or(Verdict::Accept)
    }
}

/// The two ends of a connection. The host `from` has opened it.
#[derive(Clone, Copy)]
struct Endpoints {
    from: Host,
    to: Host,
}

/// Whether a connection is being opened or is established. A firewall may treat the two differently.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ConnectionState {
    New,
    Established,
}

/// What a firewall does with a connection's packets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Accept,
    /// The firewall is silent, so the sender tries again.
    Drop,
    /// A new connection is refused, and an established one is reset.
    Reject,
}

/// One host's access to the network.
#[derive(Debug)]
pub(crate) struct HostSockets {
    pub(crate) links: Arc<Links>,
    pub(crate) host: Host,
}

impl Sockets for HostSockets {
    fn listen(&self) -> UnboundedReceiver<Box<dyn Io>> {
        let (accept_tx, accept_rx) = unbounded_channel();
        lock(&self.links.listeners).insert(self.host, accept_tx);
        accept_rx
    }

    fn dial(&self, address: &str) -> BoxFuture<'_, io::Result<Box<dyn Io>>> {
        let links = &self.links;
        let from = self.host;
        let address = address.parse::<SocketAddrV4>();
        Box::pin(async move {
            // The last octet of an address is the number of its host.
            let [_, _, _, to] = address.map_err(io::Error::other)?.ip().octets();
            let endpoints = Endpoints { from, to };

            while links.drops_handshake(endpoints) {
                sleep(RETRANSMIT_INTERVAL).await;
            }
            let dial_delay = links.slow_dial_time(endpoints);
            // The handshake normally takes one round trip.
            sleep(dial_delay.unwrap_or_else(|| 2 * links.latency(from, to))).await;

            let (request_tx, request_rx) = unbounded_channel();
            let (response_tx, response_rx) = unbounded_channel();
            let new_stream = |local, peer, segment_tx, segment_rx| -> Box<dyn Io> {
                Box::new(SimulatedStream {
                    links: links.clone(),
                    local,
                    peer,
                    endpoints,
                    was_dialled_slowly: dial_delay.is_some(),
                    segment_tx,
                    segment_rx,
                    unread: None,
                    timer: None,
                    busy_until: Instant::now(),
                })
            };

            if links.firewall(endpoints, ConnectionState::New) != Verdict::Accept {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let listener = lock(&links.listeners).get(&to).cloned();
            let listener = listener.ok_or(io::ErrorKind::ConnectionRefused)?;
            let server_stream = new_stream(to, from, Some(response_tx), request_rx);
            listener.send(server_stream).map_err(|_| io::ErrorKind::ConnectionRefused)?;
            Ok(new_stream(from, to, Some(request_tx), response_rx))
        })
    }
}

/// The bytes of one write. A segment without bytes ends the stream.
struct Segment {
    arrival: Instant,
    bytes: VecDeque<u8>,
}

/// One end of a simulated connection.
struct SimulatedStream {
    links: Arc<Links>,
    local: Host,
    peer: Host,
    endpoints: Endpoints,
    /// Whether the connection was opened under a `SlowConnections` fault. If not, such a fault resets it.
    was_dialled_slowly: bool,
    /// `None` once this end has shut down writing.
    segment_tx: Option<UnboundedSender<Segment>>,
    segment_rx: UnboundedReceiver<Segment>,
    /// The next segment, which is still in transit or only partly read.
    unread: Option<Segment>,
    /// The reader creates this timer, so that it follows the clock of the reading process.
    timer: Option<Pin<Box<Sleep>>>,
    /// When everything that this end has written will have been transmitted.
    busy_until: Instant,
}

impl AsyncRead for SimulatedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.unread.is_none() {
            this.unread = ready!(this.segment_rx.poll_recv(cx));
        }
        // A closed channel reads as the end of the stream.
        let Segment { arrival, bytes } =
            this.unread.get_or_insert_with(|| Segment { arrival: Instant::now(), bytes: VecDeque::new() });

        // Wait until the segment has arrived and the link lets it through.
        loop {
            if !this.was_dialled_slowly && this.links.slow_dial_time(this.endpoints).is_some() {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            let verdict = this.links.firewall(this.endpoints, ConnectionState::Established);
            if verdict == Verdict::Reject {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            if *arrival <= Instant::now() {
                if verdict == Verdict::Accept && !this.links.is_cut(this.peer, this.local) {
                    break;
                }
                *arrival = Instant::now() + RETRANSMIT_INTERVAL;
            }
            let timer = this.timer.insert(Box::pin(sleep_until(*arrival)));
            ready!(timer.as_mut().poll(cx));
        }

        let max_count = bytes.len().min(buffer.remaining());
        let count = io::Read::read(bytes, buffer.initialize_unfilled_to(max_count))?;
        buffer.advance(count);
        if bytes.is_empty() {
            this.unread = None;
        }
        Poll::Ready(Ok(()))
    }
}

/// Writes never block, because the flow control of HTTP/2 already bounds the unread bytes.
impl AsyncWrite for SimulatedStream {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Self { links, local, peer, segment_tx, busy_until, .. } = self.get_mut();
        if let Some(segment_tx) = segment_tx
            && !bytes.is_empty()
        {
            LOG.with_borrow_mut(|log| log.add_to_digest(bytes));
            let now = Instant::now();
            let transmission_time = links.transmission_time(*local, *peer, bytes.len());
            // With limited bandwidth, the segment queues behind the earlier ones.
            *busy_until = if transmission_time.is_zero() {
                now
            } else {
                (now.max(*busy_until) + transmission_time).min(now + MAX_BACKLOG)
            };
            let arrival = *busy_until + links.latency(*local, *peer);
            // Ignore a closed peer. The link may be cut, so the writer must learn of that only by reading.
            let _ = segment_tx.send(Segment { arrival, bytes: bytes.to_vec().into() });
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().segment_tx = None;
        Poll::Ready(Ok(()))
    }
}
