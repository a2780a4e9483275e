//! The client through which the driver sends all requests. It finds the primaries, and reconnects after a
//! failure or a failover.
//!
//! Ordinary requests share one connection; pub/sub, `WAIT` and queries to the sentinels have their own. If an
//! answer on the shared connection is late, it is *doubted*: the server may be slow, or the connection may be
//! dead. The next request then opens a new one and pings the old one, and uses whichever is ready first.
//! Renewals are sent on both. A Cluster connection is instead replaced in the background.
//!
//! ```text
//! batch        combines concurrent script calls into one
//! connection   a connection to one server or to a Cluster
//! cluster      follows the redirections of a Cluster
//! failover     ends the wait for a server that has been replaced
//! pubsub       opens pub/sub connections
//! replicas     separate connections for writes that wait for replicas
//! sentinels    asks the sentinels for the primary, before connecting and after each answer
//! servers      opens connections
//! shards       detects a proxy with several servers behind it
//! uploads      sends the source of a script once for all concurrent callers
//! ```
//!
//! A request on the shared connection continues after its caller has stopped waiting, so that a silent
//! connection is detected even if every caller gives up early.
//!
//! # Requests while nothing changes
//! A process that neither holds nor watches anything sends nothing. Otherwise:
//!
//! * A holder renews three times in a ttl, with many leases in one request.
//! * A process that watches leases or receives messages publishes one message to itself each second, to check
//!   its subscription.
//! * A holder with `crash_witness` checks each primary once a second, and in a Cluster also the map of slots.
//! * A process that watches such a holder checks it every `session_poll`. If the holder has crashed and
//!   nobody takes the lease, it checks once a second until the ttl is over, in case the holder comes back.
//! * With Sentinel, each renewal and each check of a connection adds one query to each sentinel. While too
//!   few sentinels respond, each write adds `ROLE` and `WAIT`, which concurrent writes share.

mod batch;
mod cluster;
mod connection;
mod failover;
mod pubsub;
mod replicas;
mod sentinels;
mod servers;
mod shards;
mod uploads;

pub(crate) use connection::Connection;

use crate::{
    config::{Config, Target},
    error::{connect_error, failure, failure_at, is_connection_lost, may_have_written},
    names::Names,
    script::Request,
    ttls::LongTtls,
};
use futures_util::future::{FutureExt, Shared as SharedFuture, join, join_all};
use leasehold_core::{
    AttemptId, BootClock, BoxFuture, Clock, StoreErrorKind,
    backoff::{self, Retry, until},
    driver::{DriverError, ServerClock, address::Host, or_doubt},
    internal::{
        link::{either_ok, first_ok, is_renewal},
        sync::lock,
    },
};
use leasehold_net::{Batcher, Dialer};
use redis::{ErrorKind, FromRedisValue, RedisError, Value, aio::PubSub};
use replicas::WaitPool;
use sentinels::{Sentinels, Verdict, failover_error};
use servers::{Primaries, Servers};
use shards::{Probe, Shards};
use std::{
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU32},
    },
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::{oneshot, watch},
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep},
};

/// How long a doubted connection may still answer after a new one was refused, before callers get that error.
const RECOVERY_GRACE: Duration = Duration::from_millis(250);
/// How long a node of a Cluster may take to accept a pub/sub connection before the next one is tried as well.
const NODE_HEAD_START: Duration = Duration::from_secs(1);

/// The connections to the servers of one store. Clones share them; [`close`](Self::close) ends the background
/// tasks.
#[derive(Clone)]
pub(crate) struct Client {
    inner: Arc<Inner>,
}

struct Inner {
    names: Names,
    servers: Servers,
    clock: ServerClock,
    long_ttls: LongTtls,
    batcher: Batcher<Arc<Request>, batch::BatchOutcome>,
    /// Whether the latest batch was large, so that its callers are likely to return together.
    expects_crowd: AtomicBool,
    replicas: WaitPool,
    sentinels: watch::Sender<Sentinels>,
    /// The most replicas that the primary has shown since enough sentinels last confirmed it.
    most_replicas: AtomicU32,
    shards: Shards,
    // A std mutex, because it is never held across an await.
    state: Mutex<State>,
}

/// The shared connection, the state of reconnecting, and the client's background tasks.
struct State {
    connection: Option<Connection>,
    /// Whether an answer is late. The connection then serves only renewals, until it answers or is replaced.
    is_doubted: bool,
    /// The secrets with which the connection was opened. Their files may have changed since.
    secrets: Vec<Arc<str>>,
    /// The sequence number of `connection`. It keeps the failure of an old connection from closing a new one.
    generation: Generation,
    attempt: Option<Attempt>,
    /// The latest check of whether the address leads to several servers.
    probe: Option<Probe>,
    /// When a request or a probe last timed out.
    timed_out_at: Option<Instant>,
    retry: Retry,
    /// The tokio runtime for the connections: the one on which the store was opened.
    runtime: Handle,
    /// A task that never completes. If it has ended, so has `runtime`.
    runtime_canary: AbortHandle,
    tasks: JoinSet<()>,
}

/// An attempt to connect, shared by all callers that wait for it.
type Attempt = SharedFuture<BoxFuture<'static, Result<ConnectResult, oneshot::error::RecvError>>>;
type ConnectResult = Result<(Connection, Generation), DriverError>;
/// The sequence number of a shared connection, counted from 1.
type Generation = u64;

/// What a server answered.
#[derive(Clone)]
pub(crate) struct Answer {
    pub(crate) value: Value,
    /// Whether the same request may have been carried out before: the connection had ended or the primary was
    /// replaced and the request was resent, or it is a renewal that was sent on two connections.
    pub(crate) is_repeated: bool,
    /// Whether a write counts only because of a `WAIT`, which covers no try on another connection.
    pub(crate) relies_on_wait: bool,
}

/// Why a connection is abandoned.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ConnectionFailure {
    /// The server has closed the connection or refuses to serve it. A Cluster connection recovers from this
    /// by itself.
    Lost,
    /// The server sends no usable answers. Even a Cluster connection must be replaced.
    Unresponsive,
}

/// What became of the earlier tries of a request.
#[derive(Default)]
struct RetryHistory {
    /// Whether an earlier try may have been carried out.
    may_have_run: bool,
    /// Whether an earlier try went to a primary that has been replaced.
    was_outdated: bool,
}

impl State {
    fn on_current_runtime() -> Self {
        let runtime = Handle::current();
        let mut tasks = JoinSet::new();
        let runtime_canary = tasks.spawn_on(std::future::pending(), &runtime);
        Self {
            connection: None,
            is_doubted: false,
            secrets: Vec::new(),
            generation: 0,
            attempt: None,
            probe: None,
            timed_out_at: None,
            retry: Retry::new(),
            runtime,
            runtime_canary,
            tasks,
        }
    }

    /// Installs a new connection that was opened with `secrets`, or backs off if the attempt has failed.
    fn finish_attempt(
        &mut self,
        result: Result<Connection, DriverError>,
        secrets: Vec<Arc<str>>,
    ) -> ConnectResult {
        self.attempt = None;
        match result {
            Ok(connection) => {
                self.retry = Retry::new();
                self.generation += 1;
                self.connection = Some(connection.clone());
                self.secrets = secrets;
                self.is_doubted = false;
                Ok((connection, self.generation))
            }
            Err(error) => {
                self.retry.failed();
                Err(error)
            }
        }
    }

    /// Returns the shared connection, unless it is missing or doubted.
    fn usable_connection(&self) -> Option<(Connection, Generation)> {
        if self.is_doubted { None } else { Some((self.connection.clone()?, self.generation)) }
    }

    fn doubted_connection(&self) -> Option<(Connection, Generation)> {
        if self.is_doubted { Some((self.connection.clone()?, self.generation)) } else { None }
    }

    fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        // Reap finished tasks, which the set would otherwise keep forever.
        while self.tasks.try_join_next().is_some() {}
        self.tasks.spawn_on(task, &self.runtime)
    }
}

impl Client {
    /// Creates the client, and opens its first connection.
    pub(crate) async fn open(config: &Config) -> Result<Self, DriverError> {
        let inner = Arc::new(Inner {
            names: Names::new(config.prefix.clone(), config.database),
            servers: Servers::new(config)?,
            clock: ServerClock::default(),
            long_ttls: LongTtls::default(),
            batcher: Batcher::eager_at(batch::EAGER_SIZE),
            expects_crowd: AtomicBool::new(false),
            replicas: WaitPool::default(),
            sentinels: Sentinels::channel(&config.target),
            most_replicas: AtomicU32::new(0),
            shards: Shards::default(),
            state: Mutex::new(State::on_current_runtime()),
        });
        let client = Self { inner };
        match client.connection().await {
            Ok(_) => Ok(client),
            Err(error) => {
                client.close();
                Err(error)
            }
        }
    }

    /// Ends the background tasks.
    pub(crate) fn close(&self) {
        self.lock().tasks.abort_all();
    }

    /// Runs a task in the background until the store is dropped.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.lock().spawn(task)
    }

    pub(crate) fn config(&self) -> &Config {
        &self.inner.servers.config
    }

    pub(crate) fn names(&self) -> &Names {
        &self.inner.names
    }

    pub(crate) fn is_cluster(&self) -> bool {
        matches!(self.config().target, Target::Cluster(_))
    }

    fn has_sentinels(&self) -> bool {
        matches!(self.config().target, Target::Sentinel { .. })
    }

    /// Converts the error of a request. After a cross-slot error, also records that the server has hash
    /// slots.
    ///
    /// If an earlier try `may_have_run`, the outcome is unknown even if this try was refused.
    fn to_driver_error(&self, error: &RedisError, request: &Request, may_have_run: bool) -> DriverError {
        self.record_cross_slot_error(error);
        let driver_error = failure_at(error, &String::from_utf8_lossy(request.first_key()));
        let is_unknown =
            driver_error.is_unknown() || may_have_run || (request.is_script() && may_have_written(error));
        driver_error.with_unknown(is_unknown)
    }

    /// Returns the estimate of the server's clock.
    pub(crate) fn clock(&self) -> &ServerClock {
        &self.inner.clock
    }

    pub(crate) fn long_ttls(&self) -> &LongTtls {
        &self.inner.long_ttls
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.inner.state)
    }

    /// Locks the state. If its runtime has shut down, first resets it on the current runtime.
    fn lock_on_live_runtime(&self) -> MutexGuard<'_, State> {
        let mut state = self.lock();
        if state.runtime_canary.is_finished() {
            *state = State { generation: state.generation, ..State::on_current_runtime() };
        }
        state
    }

    /// Sends a request outside of any batch to the primary, or to the Cluster node that has its slot.
    ///
    /// The request is repeated once if the connection had ended, because the client notices that an idle
    /// connection was closed only when it next uses it. It is also repeated once if the sentinels have
    /// replaced the server that answered.
    async fn execute_alone(&self, request: Arc<Request>) -> Result<Answer, DriverError> {
        let Some(doubted_connection) = self.doubted_for_renewal() else {
            return self.execute_with_retries(None, &request).await;
        };
        // The server may lack the script, and a slow one leaves no time for a second round trip.
        let request = Arc::new(request.in_full());
        // A renewal is sent on both connections, because a server that is only slow answers on the old one
        // long before a new one is open. Either copy may have run, so the request counts as repeated.
        let answer = Box::pin(either_ok(
            self.execute_with_retries(None, &request),
            self.execute_with_retries(Some(doubted_connection), &request),
        ))
        .await;
        answer.map(|answer| Answer { is_repeated: true, ..answer }).map_err(|error| error.with_unknown(true))
    }

    /// Returns the shared connection and its generation, if it is doubted and the caller is a renewal.
    fn doubted_for_renewal(&self) -> Option<(Connection, Generation)> {
        if !is_renewal() {
            return None;
        }
        self.lock_on_live_runtime().doubted_connection()
    }

    /// Sends a request until its answer is final. The first try uses the connection `first`, if given.
    async fn execute_with_retries(
        &self,
        mut first: Option<(Connection, Generation)>,
        request: &Arc<Request>,
    ) -> Result<Answer, DriverError> {
        let doubt_after = self.doubt_after(request);
        let mut history = RetryHistory::default();
        loop {
            let result = match first.take() {
                Some(connection) => Ok(connection),
                None => self.connection().await,
            };
            let (connection, generation) =
                result.map_err(|error| error.with_unknown(history.may_have_run))?;
            let pending = self.send(connection.clone(), generation, request.clone());
            let pending = self.unless_sentinels_replace(connection.sentinel_host(), pending);
            let answer = or_doubt(doubt_after, pending, || self.doubt_connection(generation)).await;
            if let Some((value, verdict)) =
                self.resolve_answer(request, &connection, answer, &mut history).await?
            {
                let relies_on_wait = verdict == Verdict::Replicated;
                return Ok(Answer { value, is_repeated: history.may_have_run, relies_on_wait });
            }
        }
    }

    /// Returns how long `request` may go unanswered before its connection is doubted, if there is such a
    /// limit.
    fn doubt_after(&self, request: &Request) -> Option<Duration> {
        let limit = match request.doubt_after {
            // The renewal of a lease with several holders may begin with an ordinary read, which gets the
            // default limit.
            None if is_renewal() => Some(self.config().limits.renewal_patience()),
            limit => limit,
        };
        // The connection of a Cluster leads to all its nodes. One silent node must not affect the leases on
        // the others.
        if self.is_cluster() { None } else { limit }
    }

    /// Returns the answer if it is final, or `None` if the request must be sent again. In that case, records
    /// this try in `history`.
    ///
    /// An answer is *outdated* if the sentinels have since replaced the server of `connection`, because the new
    /// primary may lack the write.
    async fn resolve_answer<T>(
        &self,
        request: &Request,
        connection: &Connection,
        answer: Result<T, RedisError>,
        history: &mut RetryHistory,
    ) -> Result<Option<(T, Verdict)>, DriverError> {
        let verdict = self.judge_answer(connection, request, answer.as_ref().err()).await?;
        let is_outdated = verdict == Verdict::Outdated;
        let may_have_run = match answer {
            Ok(answer) if !is_outdated => return Ok(Some((answer, verdict))),
            // A request follows at most one failover.
            Ok(_) if history.was_outdated => return Err(failover_error()),
            // The old primary has run the request. Resend it to the new one.
            Ok(_) => true,
            // The connection may have been closed while it was idle, so try a new one.
            Err(error) if is_dropped_in_flight(&error) && !history.may_have_run => true,
            Err(error) => {
                let driver_error = self.to_driver_error(&error, request, history.may_have_run);
                // An error is final, unless a new primary may accept what the old one has refused.
                let is_first_failover = is_outdated && !history.was_outdated;
                if !is_first_failover {
                    return Err(driver_error);
                }
                driver_error.is_unknown()
            }
        };
        history.may_have_run |= may_have_run;
        history.was_outdated |= is_outdated;
        Ok(None)
    }

    /// Sends a request once, and updates the state of the shared connection from the result.
    fn send(
        &self,
        mut connection: Connection,
        generation: Generation,
        request: Arc<Request>,
    ) -> PendingRequest {
        let client = self.clone();
        connection.apply_limits(&self.config().limits);
        // Renewals get a longer timeout, except with shards: their results are returned together, so one
        // silent shard would delay the renewals on all others.
        if !self.is_sharded() {
            connection.apply_caller_limit(&self.config().limits);
        }

        let answer = async move {
            let answer = connection.execute(&request).await;
            match &answer {
                Ok(_) => client.on_answer(generation),
                Err(error) if error.is_timeout() => client.on_timeout(generation),
                Err(error) if is_connection_lost(error) => {
                    let cause = match error.kind() {
                        // After a reply that cannot be parsed, the rest of the stream is unusable.
                        ErrorKind::Parse => ConnectionFailure::Unresponsive,
                        _ => ConnectionFailure::Lost,
                    };
                    client.abandon_connection(generation, cause);
                }
                Err(_) => {}
            }
            answer
        };
        PendingRequest { client: self.clone(), answer: Some(Box::pin(answer)) }
    }

    /// Returns the shared connection, and opens one if it is missing or doubted. The attempt runs in a
    /// background task, so it continues if this future is dropped.
    async fn connection(&self) -> ConnectResult {
        let attempt = {
            let mut state = self.lock_on_live_runtime();
            if let Some(connection) = state.usable_connection() {
                return Ok(connection);
            }
            let attempt = state.attempt.clone();
            attempt.unwrap_or_else(|| self.connect(&mut state))
        };
        attempt.await.unwrap_or_else(|_| {
            // The task was aborted before it could clear its attempt.
            self.lock().attempt = None;
            Err(StoreErrorKind::Unreachable.into())
        })
    }

    /// Starts a task that opens the shared connection, after the backoff of any earlier failure.
    fn connect(&self, state: &mut State) -> Attempt {
        let (result_tx, result_rx) = oneshot::channel();
        let client = self.clone();
        let due = state.retry.due();
        let is_first = state.generation == 0;
        let doubted = state.doubted_connection();
        state.spawn(async move {
            let has_doubted = doubted.is_some();
            let opening = async {
                if due.is_some() {
                    until(due).await;
                }
                let secrets = client.config().secrets();
                let result = client.open_shared_connection(is_first).await;
                if result.is_err() && has_doubted {
                    sleep(RECOVERY_GRACE).await;
                }
                (result, secrets)
            };
            let outcome = tokio::select! {
                (result, secrets) = opening => client.lock().finish_attempt(result, secrets),
                Some(recovered) = client.recover(doubted) => {
                    client.lock().attempt = None;
                    Ok(recovered)
                }
            };
            result_tx.send(outcome).ok();
        });

        let attempt = result_rx.boxed().shared();
        state.attempt = Some(attempt.clone());
        attempt
    }

    /// Pings a doubted connection, and returns it if it answers. Otherwise a request that has timed out would
    /// leave it doubted for good, although the server may accept no other.
    async fn recover(&self, doubted: Option<(Connection, Generation)>) -> Option<(Connection, Generation)> {
        let (connection, generation) = doubted?;
        self.send(connection, generation, Arc::new((&mut redis::cmd("PING")).into())).await.ok()?;
        self.lock().usable_connection()
    }

    async fn open_shared_connection(&self, is_first: bool) -> Result<Connection, DriverError> {
        if self.has_sentinels() {
            return self.connect_via_sentinels(self.config().limits.response()).await;
        }
        self.verify_connection(self.inner.servers.connect_shared(is_first).await?).await
    }

    /// Opens and verifies a connection to the primary that the sentinels name.
    async fn connect_via_sentinels(&self, response_timeout: Duration) -> Result<Connection, DriverError> {
        let connection = self.dial_via_sentinels(|| self.find_primary(response_timeout)).await?;
        let host = connection.sentinel_host().cloned();
        let verifying = Box::pin(self.verify_connection(connection));
        tokio::select! {
            result = verifying => result,
            () = self.until_sentinels_replace(host.as_ref()) => Err(failover_error().with_unknown(false)),
        }
    }

    /// Names the connection, and reads the server's time, which fencing tokens need. This also verifies the
    /// login, which an open connection alone does not prove.
    async fn verify_connection(&self, mut connection: Connection) -> Result<Connection, DriverError> {
        let sent_at = BootClock.now();
        let mut naming_connection = connection.clone();
        // The name helps operators who read `CLIENT LIST`. A server may refuse the command.
        let set_name = async {
            if !self.is_cluster() {
                naming_connection
                    .execute(&redis::cmd("CLIENT").arg("SETNAME").arg("leasehold").into())
                    .await
                    .ok();
            }
        };
        let time_request = (&mut redis::cmd("TIME")).into();
        let (answer, ()) = join(connection.execute(&time_request), set_name).await;

        match answer.and_then(|time| Ok(<(u64, u64)>::from_redis_value(time)?)) {
            Ok((seconds, micros)) => self
                .clock()
                .learn(Duration::from_secs(seconds).saturating_add(Duration::from_micros(micros)), sent_at),
            // `NOPERM` shows that the login has succeeded, although the user may not run `TIME`. In a
            // Cluster, every error is ignored, because the other nodes may still be usable.
            Err(error) if error.code() == Some("NOPERM") || self.is_cluster() => {}
            Err(error) => return Err(connect_error(&error, self.config().tls.is_some())),
        }
        Ok(connection)
    }

    /// Marks the connection as doubted, so that the next request opens another one. A Cluster connection is
    /// replaced in the background instead.
    fn doubt_connection(&self, generation: Generation) {
        if self.is_cluster() {
            return self.abandon_connection(generation, ConnectionFailure::Unresponsive);
        }
        let mut state = self.lock();
        if state.generation == generation {
            state.is_doubted = true;
        }
    }

    /// Doubts the connection on which a request or a probe has timed out.
    fn on_timeout(&self, generation: Generation) {
        self.lock().timed_out_at = Some(backoff::now());
        self.doubt_connection(generation);
    }

    /// Puts a doubted connection back into use, because an answer shows that it was only slow.
    fn on_answer(&self, generation: Generation) {
        let mut state = self.lock();
        if state.generation == generation {
            state.is_doubted = false;
        }
    }

    /// Gives up a connection that has failed, so that later requests use another one. A Cluster connection is
    /// replaced only if it cannot recover by itself.
    fn abandon_connection(&self, generation: Generation, cause: ConnectionFailure) {
        let mut state = self.lock();
        if state.generation != generation {
            return;
        }
        if !self.is_cluster() {
            state.connection = None;
        } else if state.attempt.is_none()
            && (cause == ConnectionFailure::Unresponsive || state.secrets != self.config().secrets())
        {
            // A Cluster connection reconnects to lost nodes by itself, but not to unresponsive ones, nor with
            // changed secrets. So a replacement is opened, while the old one keeps serving the other nodes.
            drop(self.connect(&mut state));
        }
    }

    /// Returns the primaries of a Cluster.
    pub(crate) async fn primaries(&self) -> Result<Primaries, DriverError> {
        let slots = self.execute(redis::cmd("CLUSTER").arg("SLOTS")).await?.value;
        self.inner.servers.primaries(slots).map_err(|error| failure(&error))
    }

    /// Returns a connection to each primary. In a Cluster, each comes with its address.
    pub(crate) async fn connect_to_each(
        &self,
    ) -> Result<Vec<(Option<Host>, Result<Connection, DriverError>)>, DriverError> {
        if !self.is_cluster() {
            return Ok(vec![(None, self.connection().await.map(|(connection, _)| connection))]);
        }
        let servers = &self.inner.servers;
        let response_timeout = self.config().limits.response();
        let connecting = self.primaries().await?.nodes.into_iter().map(async |node| {
            let result = match servers.client_for(&node) {
                Ok(client) => servers.connect_to(&client, response_timeout, &Dialer::default()).await,
                Err(error) => Err(error),
            };
            (Some(node), result)
        });
        Ok(join_all(connecting).await)
    }

    /// Opens a pub/sub connection to the primary. In a Cluster, every primary forwards all messages, so a
    /// random one is used.
    ///
    /// Also returns the server's address if it came from the sentinels or the Cluster, for
    /// [`unless_replaced`](Self::unless_replaced).
    pub(crate) async fn listen(&self) -> Result<(PubSub, Option<Host>), DriverError> {
        let servers = &self.inner.servers;
        if self.has_sentinels() {
            let attempt = || async {
                let primary = self.find_primary(self.config().limits.response()).await?;
                let host = primary.sentinel_host().ok_or(StoreErrorKind::Unreachable)?;
                Ok((servers.listen_once(&servers.client_for(host)?).await?, Some(host.clone())))
            };
            return self.dial_via_sentinels(attempt).await;
        }
        if !self.is_cluster() {
            return Ok((servers.listen(&servers.single_client()?).await?, None));
        }

        let mut nodes = self.primaries().await?.nodes;
        let random_start = usize::from(AttemptId::random().as_bytes()[0]) % nodes.len().max(1);
        nodes.rotate_left(random_start);
        let attempts = nodes.into_iter().map(async |node| Ok((self.listen_at(&node).await?, Some(node))));
        let result = first_ok(NODE_HEAD_START, attempts.collect(), |_| false).await;
        result.unwrap_or_else(|| Err(StoreErrorKind::Unreachable.into()))
    }

    /// Opens a pub/sub connection to `node`.
    pub(crate) async fn listen_at(&self, node: &Host) -> Result<PubSub, DriverError> {
        self.inner.servers.listen(&self.inner.servers.client_for(node)?).await
    }
}

/// Whether a connection ended while a request was in progress.
fn is_dropped_in_flight(error: &RedisError) -> bool {
    error.is_connection_dropped() && !error.is_connection_refusal()
}

/// A request in progress. When dropped, it continues in a background task.
struct PendingRequest {
    client: Client,
    answer: Option<BoxFuture<'static, Result<Value, RedisError>>>,
}

impl Future for PendingRequest {
    type Output = Result<Value, RedisError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(answer) = &mut self.answer else { return Poll::Pending };
        let poll = answer.as_mut().poll(context);
        if poll.is_ready() {
            self.answer = None;
        }
        poll
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        if let Some(answer) = self.answer.take() {
            self.client.spawn(async { drop(answer.await) });
        }
    }
}
