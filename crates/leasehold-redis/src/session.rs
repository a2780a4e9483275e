//! The session of this process, which is its crash witness: a subscription that the server can see, and that
//! the operating system closes when the process ends.
//!
//! An ephemeral entry stores the id of its session, and the scripts use `PUBSUB NUMSUB` to check whether
//! its channel has a subscriber. The limits of this method:
//!
//! * **A channel without subscriber means a lost connection, not a dead process.** A restart of the server, a
//!   failover, `CLIENT KILL` or a cut cable has the same effect. A replica that acquires the lease before the
//!   session is connected again takes it from a holder that is still working. The crash witness is
//!   therefore off by default, and is safe only with fenced resources.
//! * A connection that ends is reopened at once; if that fails, after pauses of 25 to 500 ms.
//! * Each server counts only its own subscribers. In a Cluster, the process subscribes to the channel at
//!   every primary. A primary that joins or is promoted is found within two seconds; until then, its leases
//!   can be taken.
//! * A paused process keeps its connection, so its lease lasts for the ttl.
//! * If a host vanishes, its lease lasts until the ttl ends or the server detects the dead connection. Lower
//!   `tcp-keepalive` (300 s by default) to detect it sooner.
//!
//! While the server does not see the session, it refuses the holder's renewals and new acquires. If the
//! process cannot subscribe again in time, it loses the lease at its deadline. In a Cluster, this affects
//! only the leases of the primary that does not see the session.

use crate::{
    client::Client,
    entry::ID_LEN,
    error::{failure, response_timeout_error},
};
use futures_util::{
    StreamExt,
    future::{join_all, select_all},
};
use leasehold_core::{
    AttemptId, BootClock, Clock, Moment, StoreErrorKind,
    backoff::{Retry, until},
    driver::{DriverError, SessionId, address::Host},
    internal::sync::lock,
};
use redis::{RedisError, Value, aio::PubSub};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    sync::watch,
    task::AbortHandle,
    time::{MissedTickBehavior, interval, timeout},
};

/// How often the connections are checked, because a network failure may cause no error on the socket.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A handle to this process's session. It connects at the first call of [`Self::open`], and a background task
/// then keeps it subscribed.
pub(crate) struct Session {
    client: Client,
    id: SessionId,
    /// When the last attempt to connect to all servers ended; `None` while a new attempt is needed.
    attempted_at: Arc<watch::Sender<Option<Moment>>>,
    /// The task that keeps the session connected, once an entry needs it.
    task: Mutex<Option<AbortHandle>>,
}

impl Session {
    pub(crate) fn new(client: Client) -> Self {
        let id = AttemptId::random().to_hex()[..ID_LEN].into();
        Self { client, id, attempted_at: Arc::default(), task: Mutex::default() }
    }

    /// Returns the session's id: 64 random bits, unique to this process and store.
    pub(crate) const fn id(&self) -> &SessionId {
        &self.id
    }

    /// Starts the session if necessary, waits for a connection attempt to finish, and returns the session id.
    /// The attempt may have failed: each script checks whether its server sees the session, and refuses the
    /// request if not.
    pub(crate) async fn open(&self) -> Result<&str, DriverError> {
        {
            let mut task = lock(&self.task);
            if task.as_ref().is_none_or(AbortHandle::is_finished) {
                self.attempted_at.send_replace(None);
                let channel = self.client.names().session_channel(&self.id);
                *task = Some(self.client.spawn(keep_subscribed(
                    self.client.clone(),
                    channel,
                    self.attempted_at.clone(),
                )));
            }
        }

        let mut attempted_at_rx = self.attempted_at.subscribe();
        let has_attempted = attempted_at_rx.wait_for(Option::is_some).await.is_ok();
        if has_attempted { Ok(&self.id) } else { Err(StoreErrorKind::Closed.into()) }
    }

    /// Handles an answer in which a server did not see the session. Reconnects, unless that has happened
    /// since `sent_at`.
    pub(crate) fn on_reported_missing(&self, sent_at: Moment) {
        self.attempted_at
            .send_if_modified(|attempted_at| attempted_at.take_if(|since| *since <= sent_at).is_some());
    }
}

/// Stays subscribed to `channel` at every primary, and reconnects after a loss.
async fn keep_subscribed(client: Client, channel: String, attempted_at: Arc<watch::Sender<Option<Moment>>>) {
    let mut attempted_at_rx = attempted_at.subscribe();
    let mut connections = Connections::default();
    let mut retry = Retry::new();
    schedule_reconnect(&mut retry);
    // Set when a server has reported the session as missing. It is not known which connection is broken, so
    // all are replaced.
    let mut must_replace_all = false;
    let mut checks = interval(CHECK_INTERVAL);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        tokio::select! {
            () = until(retry.due()) => {
                match connections.connect(&client, &channel, must_replace_all).await {
                    Ok(()) => {
                        retry.done();
                        must_replace_all = false;
                    }
                    Err(error) => {
                        tracing::debug!(
                            error = %error.kind(),
                            "a server has lost the session of this process"
                        );
                        retry.failed();
                    }
                }
                attempted_at.send_replace(Some(BootClock.now()));
            }
            () = connections.wait_for_loss() => schedule_reconnect(&mut retry),
            // `on_reported_missing` clears `attempted_at` to ask for new connections.
            () = async { drop(attempted_at_rx.wait_for(Option::is_none).await) }, if !must_replace_all => {
                must_replace_all = true;
                schedule_reconnect(&mut retry);
            }
            _ = checks.tick() => {
                let is_healthy = connections.check(&client).await;
                if is_healthy {
                    // The connections have proved stable, so reset the back-off.
                    retry.lasted();
                } else {
                    schedule_reconnect(&mut retry);
                }
            }
        }
    }
}

/// Schedules an attempt to connect. It is urgent, because this process's leases can be taken while it has no
/// session.
fn schedule_reconnect(retry: &mut Retry) {
    let is_urgent = true;
    retry.lost(is_urgent);
}

/// The address of a Cluster node, or `None` for the only primary outside of a Cluster.
type Node = Option<Host>;

/// The primaries at which the session must be subscribed.
struct PrimaryList {
    nodes: Vec<Node>,
    /// Whether `nodes` covers all hash slots.
    is_complete: bool,
}

/// A connection that is subscribed to the session's channel.
struct Subscriber {
    connection: PubSub,
    /// The server's address, if it came from the sentinels or the Cluster.
    server: Option<Host>,
    /// Whether a ping has timed out. The connection stays open until another has subscribed, because
    /// the server may only be slow, and would take its end for a crash.
    is_doubted: bool,
}

/// One connection to each primary.
#[derive(Default)]
struct Connections {
    by_node: BTreeMap<Node, Subscriber>,
}

impl Connections {
    /// Subscribes at each primary whose connection is missing or doubted, or at all of them with `replace_all`. A failure at
    /// one server does not affect the others.
    async fn connect(
        &mut self,
        client: &Client,
        channel: &str,
        replace_all: bool,
    ) -> Result<(), DriverError> {
        let PrimaryList { nodes, is_complete } = list_primaries(client).await?;
        let targets = nodes.iter().filter(|node| replace_all || !self.is_subscribed_at(node));
        let attempts = join_all(targets.map(async |node| {
            let (mut connection, server) = match node {
                Some(node) => {
                    (client.unless_replaced(Some(node), client.listen_at(node)).await?, Some(node.clone()))
                }
                None => client.listen().await?,
            };
            answer_of(client, server.as_ref(), connection.subscribe(channel)).await?;
            Ok((node.clone(), Subscriber { connection, server, is_doubted: false }))
        }));

        let mut result = Ok(());
        for connect_result in attempts.await {
            match connect_result {
                // The old connection is closed only after the new one has subscribed, so the channel never
                // lacks a subscriber in between.
                Ok((node, subscriber)) => drop(self.by_node.insert(node, subscriber)),
                Err(error) => result = Err(error),
            }
        }

        if is_complete {
            self.by_node.retain(|node, _| nodes.contains(node));
        } else if result.is_ok() {
            // The server that answered does not know all others yet, or the Cluster lacks a primary.
            result = Err(StoreErrorKind::Unreachable.into());
        }
        result
    }

    fn is_subscribed_at(&self, node: &Node) -> bool {
        self.by_node.get(node).is_some_and(|subscriber| !subscriber.is_doubted)
    }

    /// Pings the connections, doubts those that are silent, and removes those that fail or whose server has
    /// been replaced. Returns `true` if all have answered and, in a Cluster, each primary has a connection.
    async fn check(&mut self, client: &Client) -> bool {
        // A further ping on a doubted connection would only hold up its replacement.
        let trusted = self.by_node.iter_mut().filter(|(_, subscriber)| !subscriber.is_doubted);
        let pings = trusted.map(async |(node, Subscriber { connection, server, is_doubted })| {
            let answer = answer_of(client, server.as_ref(), connection.ping::<Value>()).await;
            *is_doubted =
                answer.as_ref().is_err_and(|error| matches!(error.kind(), StoreErrorKind::TimedOut(_)));
            let is_lost = (answer.is_err() && !*is_doubted) || client.is_replaced(server.as_ref()).await;
            if is_lost { Some(node.clone()) } else { None }
        });
        let lost_nodes: Vec<_> = join_all(pings).await.into_iter().flatten().collect();
        for node in &lost_nodes {
            self.by_node.remove(node);
        }

        let covers_all_primaries = !client.is_cluster()
            || list_primaries(client)
                .await
                .is_ok_and(|primaries| primaries.nodes.iter().all(|node| self.by_node.contains_key(node)));
        let is_any_doubted = self.by_node.values().any(|subscriber| subscriber.is_doubted);
        lost_nodes.is_empty() && !is_any_doubted && covers_all_primaries
    }

    /// Waits until one of the connections ends, and removes it. If there is none, waits forever.
    async fn wait_for_loss(&mut self) {
        if self.by_node.is_empty() {
            return std::future::pending().await;
        }
        let ends = self.by_node.iter_mut().map(|(node, Subscriber { connection, .. })| {
            Box::pin(async move {
                // Nothing is published on this channel, so ignore any message.
                while connection.on_message().next().await.is_some() {}
                node.clone()
            })
        });
        let (node, ..) = select_all(ends).await;
        self.by_node.remove(&node);
    }
}

/// Awaits the answer to a request on a connection to `server`, within the time limit.
async fn answer_of<T>(
    client: &Client,
    server: Option<&Host>,
    request: impl Future<Output = Result<T, RedisError>>,
) -> Result<T, DriverError> {
    let response_timeout = client.config().limits.response();
    let answer = async {
        match timeout(response_timeout, request).await {
            Ok(result) => result.map_err(|error| failure(&error)),
            Err(_) => Err(response_timeout_error(response_timeout)),
        }
    };
    client.unless_replaced(server, answer).await
}

async fn list_primaries(client: &Client) -> Result<PrimaryList, DriverError> {
    if !client.is_cluster() {
        return Ok(PrimaryList { nodes: vec![None], is_complete: true });
    }
    let primaries = client.primaries().await?;
    Ok(PrimaryList {
        nodes: primaries.nodes.into_iter().map(Some).collect(),
        is_complete: primaries.is_complete,
    })
}
