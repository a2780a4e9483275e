//! A connection that dials by itself, and again whenever its server is of no use.

use super::{
    read_turns::ReadTurns,
    sentinels::find_primary,
    tracking::{Hint, Tracking},
};
use ::redis::{
    AsyncConnectionConfig, Client, Cmd, ErrorKind, Pipeline, ProtocolVersion, RedisError, RedisFuture,
    RedisResult, Value,
    aio::{ConnectionLike, MultiplexedConnection},
    cluster::ClusterConfig,
    cluster_async::ClusterConnection,
    cluster_routing::{Route, RoutingInfo, SingleNodeRoutingInfo, SlotAddr},
};
use leasehold_core::{
    FencedError,
    driver::address::{Host, warn_once},
    internal::sync::{AbortOnDrop, lock, spawn},
};
use leasehold_redis::Config;
use std::{
    fmt, io,
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// For this long, callers get the error of the last dial, so that they do not dial one after the other.
const REDIAL_PAUSE: Duration = Duration::from_millis(100);
/// A former primary accepts writes for about ten more seconds, and then loses them.
const SENTINEL_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pauses between the retries of a Cluster's client. By default, they grow to minutes.
const MIN_RETRY_MILLIS: u64 = 50;
const MAX_RETRY_MILLIS: u64 = 1_000;
/// The codes of the errors after which another connection may lead to a better server, or log in anew.
const REDIAL_CODES: [&str; 4] = ["READONLY", "MASTERDOWN", "REDIRECT", "NOAUTH"];

/// A connection to Redis or Valkey that dials by itself, and follows a failover. Clones share it.
///
/// Pass it to [`Database::new`](super::Database::new). It also works with the commands of the crate `redis`,
/// with [`Fenced`](super::Fenced) and with [`retire`](super::retire()). Its [streams](super::Stream) share a second
/// connection to the same server.
///
/// # Rights
/// Apart from those of its requests, the user needs `+select` for a database other than 0, and
/// `+cluster|slots +asking +ping` in a Cluster. Without `+ping`, the client dials all nodes again whenever it
/// reads the map of slots. If the sentinels have users, that of `sentinel_user` needs this on each of them:
///
/// ```text
/// ACL SETUSER app on >PASSWORD +sentinel|masters +sentinel|get-master-addr-by-name
/// ```
///
/// # Reconnecting
/// The first request dials. The next request dials again if the connection breaks, if a response takes more
/// than 10 s, or if the server has become a replica. That looks up the host's name anew, and never gives up.
/// A dial may take 10 s too.
///
/// The client of a Cluster reconnects by itself, with the secrets of its first dial, and may send a request twice.
///
/// With Sentinel, the sentinels are also asked twice a second whether the primary has changed. Until then, a
/// former primary may confirm writes that it will lose.
///
/// A login that is refused from the start is a mistake, and fails at once. If a login has succeeded before, its
/// refusal counts as an outage, which an opened database waits out.
#[derive(Clone)]
pub struct Connection(Arc<Shared>);

struct Shared {
    target: Target,
    current: Mutex<Option<Arc<Dialled>>>,
    /// The last dial's error and its time. Whoever dials holds this lock.
    last_failure: tokio::sync::Mutex<Option<(RedisError, Instant)>>,
    has_logged_in: AtomicBool,
    read_turns: ReadTurns,
    /// Whether the server is asked to report changes. That needs RESP3, which would change the replies to users' commands.
    is_tracked: bool,
    /// The connection of the streams.
    tracked: OnceLock<Connection>,
}

#[derive(Clone)]
enum Target {
    Client(Box<Client>),
    Server(Host, Config),
    Socket(Arc<str>, Config),
    Sentinel { sentinels: Vec<Connection>, name: String, config: Config },
    Cluster(Vec<Host>, Config),
}

/// The result of one dial.
struct Dialled {
    link: Link,
    tracking: Option<Arc<Tracking>>,
}

enum Link {
    Server(MultiplexedConnection),
    Primary { connection: MultiplexedConnection, _follower: AbortOnDrop },
    Cluster(ClusterConnection),
}

impl Connection {
    /// Creates a connection from a URL, and does not dial yet.
    ///
    /// | deployment | URL |
    /// |---|---|
    /// | one server, or one endpoint | `redis://[[USER]:PASSWORD@]HOST[:6379][/DB]` |
    /// | one server, by its Unix socket | `redis+unix:///PATH[?db=DB]` |
    /// | Sentinel | `redis+sentinel://HOST[:26379],HOST,…/PRIMARY_NAME[/DB]` |
    /// | Cluster | `redis+cluster://HOST[:6379],HOST,…` |
    ///
    /// Write `rediss` for TLS. Every [URL of a store](Config) is accepted, and means the same servers, database,
    /// login and TLS. Its `prefix`, `wait` and timeouts have no effect here. Files are read again for each dial.
    /// For any other setting, convert a [`Client`] with `from`.
    ///
    /// # Errors
    /// [`FencedError::Failed`] if the URL is malformed, or names a file or a variable that cannot be read.
    pub fn from_url(url: &str) -> Result<Self, FencedError> {
        let config = Config::parse(url).map_err(|error| FencedError::failed(error.to_string()))?;
        if config.waits_for_replicas() {
            warn_once(
                "the parameter wait applies only to leases: a write to a Redis resource waits for no replica",
            );
        }
        Ok(Self::to(match config.target().clone() {
            leasehold_redis::Target::Server(host) => Target::Server(host, config),
            leasehold_redis::Target::Socket(path) => Target::Socket(path, config),
            leasehold_redis::Target::Cluster(hosts) => Target::Cluster(hosts, config),
            leasehold_redis::Target::Sentinel { sentinels, master, login } => {
                let connect = |host| Self::to(Target::Server(host, config.for_sentinels(&login)));
                let sentinels = sentinels.into_iter().map(connect).collect();
                Target::Sentinel { sentinels, name: master, config }
            }
        }))
    }

    fn to(target: Target) -> Self {
        Self::new(target, false)
    }

    fn new(target: Target, is_tracked: bool) -> Self {
        Self(Arc::new(Shared {
            target,
            is_tracked,
            tracked: OnceLock::new(),
            current: Mutex::default(),
            last_failure: tokio::sync::Mutex::default(),
            has_logged_in: AtomicBool::new(false),
            read_turns: ReadTurns::new(),
        }))
    }

    pub(super) fn read_turns(&self) -> &ReadTurns {
        &self.0.read_turns
    }

    /// Returns the connection that reads streams.
    pub(super) fn tracked(&self) -> Self {
        self.0.tracked.get_or_init(|| Self::new(self.0.target.clone(), true)).clone()
    }

    /// Returns the hint that the next read of `key` asks for, unless the server gives none.
    pub(super) async fn expect_change(&self, key: &str) -> RedisResult<Option<Hint>> {
        self.track_in_cluster(key).await?;
        Ok(self.get().await?.tracking.as_ref().and_then(|tracking| tracking.expect(key)))
    }

    /// Makes the node of `key` track. The client of a Cluster dials its nodes by itself, and does not say when.
    pub(super) async fn track_in_cluster(&self, key: &str) -> RedisResult<()> {
        let dialled = self.get().await?;
        let Dialled { link: Link::Cluster(cluster), tracking: Some(tracking) } = &*dialled else {
            return Ok(());
        };
        if tracking.has_ended() {
            return Ok(());
        }
        let node = SingleNodeRoutingInfo::SpecificNode(Route::with_key(key, SlotAddr::Master));
        let reply =
            cluster.clone().route_command(Tracking::enable_command(), RoutingInfo::SingleNode(node)).await;
        on_tracking_reply(tracking, reply)
    }

    fn current(&self) -> Option<Arc<Dialled>> {
        lock(&self.0.current).clone()
    }

    async fn get(&self) -> RedisResult<Arc<Dialled>> {
        if let Some(dialled) = self.current() {
            return Ok(dialled);
        }
        let mut last_failure = self.0.last_failure.lock().await;
        if let Some(dialled) = self.current() {
            return Ok(dialled);
        }
        if let Some((error, at)) = &*last_failure
            && at.elapsed() < REDIAL_PAUSE
        {
            return Err(error.clone());
        }
        // The box keeps the dial out of the future of each request.
        match Box::pin(self.dial()).await {
            Ok(dialled) => {
                self.0.has_logged_in.store(true, Relaxed);
                *lock(&self.0.current) = Some(dialled.clone());
                Ok(dialled)
            }
            Err(error) => {
                let error = if self.0.has_logged_in.load(Relaxed) { as_outage(error) } else { error };
                *last_failure = Some((error.clone(), Instant::now()));
                Err(error)
            }
        }
    }

    async fn dial(&self) -> RedisResult<Arc<Dialled>> {
        if self.0.is_tracked {
            match self.dial_with(Some(Tracking::new())).await {
                Err(error) if error.code() == Some("BUSY") => return Err(error),
                // A proxy may not speak RESP3.
                Err(error) if !error.is_timeout() && !error.is_connection_refusal() => {}
                result => return result,
            }
        }
        self.dial_with(None).await
    }

    async fn dial_with(&self, tracking: Option<Arc<Tracking>>) -> RedisResult<Arc<Dialled>> {
        let link = match &self.0.target {
            Target::Client(client) => Link::Server(connect(client, tracking.as_ref()).await?),
            Target::Server(host, config) => {
                Link::Server(connect(&config.client(host)?, tracking.as_ref()).await?)
            }
            Target::Socket(path, config) => {
                Link::Server(connect(&config.socket_client(path)?, tracking.as_ref()).await?)
            }
            Target::Cluster(hosts, config) => {
                Link::Cluster(connect_to_cluster(hosts, config, tracking.as_ref()).await?)
            }
            Target::Sentinel { sentinels, name, config } => {
                let primary = find_primary(sentinels, name).await?;
                let connection = connect(&config.client(&primary.host)?, tracking.as_ref()).await?;
                let failover = until_failover(sentinels.clone(), name.clone(), primary.epoch);
                let shared = Arc::downgrade(&self.0);
                return Ok(Arc::new_cyclic(|dialled: &Weak<Dialled>| {
                    let dialled = dialled.clone();
                    let follower = spawn(async move {
                        failover.await;
                        if let (Some(shared), Some(dialled)) = (shared.upgrade(), dialled.upgrade()) {
                            shared.discard(&dialled);
                        }
                    });
                    Dialled { link: Link::Primary { connection, _follower: follower.into() }, tracking }
                }));
            }
        };
        Ok(Arc::new(Dialled { link, tracking }))
    }

    /// Discards the connection if the replies show that it is of no more use.
    fn inspect(&self, dialled: &Arc<Dialled>, replies: Result<&[Value], &RedisError>) {
        let needs_redial = |code: &str| REDIAL_CODES.contains(&code);
        let is_useless = match replies {
            Ok(replies) => replies
                .iter()
                .any(|reply| matches!(reply, Value::ServerError(error) if needs_redial(error.code()))),
            Err(error) => error.code().is_none_or(needs_redial),
        };
        // The client of a Cluster knows nodes that the URL does not name.
        if is_useless && !matches!(dialled.link, Link::Cluster(_)) {
            self.0.discard(dialled);
        }
    }
}

impl Shared {
    /// Requests that are under way on this connection go on.
    fn discard(&self, dialled: &Arc<Dialled>) {
        let mut current = lock(&self.current);
        if current.as_ref().is_some_and(|current| Arc::ptr_eq(current, dialled)) {
            *current = None;
            if let Some(tracking) = &dialled.tracking {
                tracking.end();
            }
        }
    }
}

async fn connect(client: &Client, tracking: Option<&Arc<Tracking>>) -> RedisResult<MultiplexedConnection> {
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(CONNECT_TIMEOUT))
        .set_response_timeout(Some(RESPONSE_TIMEOUT));
    let Some(tracking) = tracking else { return log_in(client, config).await };
    let info = client.get_connection_info().clone();
    let settings = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP3);
    let client = Client::open(info.set_redis_settings(settings))?;
    let mut connection = log_in(&client, config.set_push_sender(tracking.push_sender())).await?;
    on_tracking_reply(tracking, connection.req_packed_command(&Tracking::enable_command()).await)?;
    Ok(connection)
}

/// A refusal is no error, because streams can be polled.
fn on_tracking_reply(tracking: &Tracking, reply: RedisResult<Value>) -> RedisResult<()> {
    match reply.and_then(Value::extract_error) {
        Err(error) if matches!(error.code(), Some("ERR" | "NOPERM")) => {
            warn_once(
                "Redis refuses CLIENT TRACKING, so its streams are polled; grant the user +client|tracking",
            );
            tracking.end();
            Ok(())
        }
        reply => reply.map(drop),
    }
}

async fn log_in(client: &Client, config: AsyncConnectionConfig) -> RedisResult<MultiplexedConnection> {
    let mut connection =
        client.get_multiplexed_async_connection_with_config(&config).await.map_err(explain_hang_up)?;
    // A server that wants a password says so for a short request, but only hangs up on a script.
    if client.get_connection_info().redis_settings().password().is_none()
        && let Err(error) = ::redis::cmd("PING").exec_async(&mut connection).await
        && (error.code().is_none_or(|code| code == "NOAUTH") || is_full(&error))
    {
        return Err(explain_hang_up(error));
    }
    Ok(connection)
}

async fn connect_to_cluster(
    hosts: &[Host],
    config: &Config,
    tracking: Option<&Arc<Tracking>>,
) -> RedisResult<ClusterConnection> {
    let mut builder = config.cluster_builder(hosts)?;
    if let Some(tracking) = tracking {
        builder = builder.use_protocol(ProtocolVersion::RESP3).push_sender(tracking.push_sender());
    }
    let client = builder
        .overall_response_timeout(Some(RESPONSE_TIMEOUT))
        .min_retry_wait(MIN_RETRY_MILLIS)
        .max_retry_wait(MAX_RETRY_MILLIS)
        .build()?;
    let timeouts =
        ClusterConfig::new().set_connection_timeout(CONNECT_TIMEOUT).set_response_timeout(RESPONSE_TIMEOUT);
    client.get_async_connection_with_config(timeouts).await
}

fn is_full(error: &RedisError) -> bool {
    error.to_string().contains("max number of clients")
}

/// A full server says so and hangs up, and the client reports either. Both are an outage, and no refused login.
fn explain_hang_up(error: RedisError) -> RedisError {
    let has_hung_up = error.is_connection_dropped() && !error.is_connection_refusal();
    if !has_hung_up && !is_full(&error) {
        return error;
    }
    let message = format!(
        "Redis has closed a new connection ({error}); it may have reached maxclients, or require TLS, or a \
         proxy may have no server"
    );
    io::Error::new(io::ErrorKind::ConnectionReset, message).into()
}

async fn until_failover(sentinels: Vec<Connection>, name: String, epoch: u64) {
    loop {
        sleep(SENTINEL_POLL_INTERVAL).await;
        if find_primary(&sentinels, &name).await.is_ok_and(|primary| primary.epoch > epoch) {
            return;
        }
    }
}

/// Settings that have worked before are no mistake, whatever the server says now.
fn as_outage(error: RedisError) -> RedisError {
    if error.kind() == ErrorKind::Io {
        return error;
    }
    io::Error::new(io::ErrorKind::ConnectionRefused, format!("cannot connect to Redis again: {error}")).into()
}

/// Dials the server of `client`, with its login and its certificates.
impl From<Client> for Connection {
    fn from(client: Client) -> Self {
        Self::to(Target::Client(Box::new(client)))
    }
}

impl ConnectionLike for Connection {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        Box::pin(async move {
            let dialled = self.get().await?;
            let reply = match &dialled.link {
                Link::Server(connection) | Link::Primary { connection, .. } => {
                    connection.clone().req_packed_command(command).await
                }
                Link::Cluster(connection) => connection.clone().req_packed_command(command).await,
            };
            self.inspect(&dialled, reply.as_ref().map(std::slice::from_ref));
            reply
        })
    }

    fn req_packed_commands<'a>(
        &'a mut self,
        pipeline: &'a Pipeline,
        offset: usize,
        count: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        Box::pin(async move {
            let dialled = self.get().await?;
            let replies = match &dialled.link {
                Link::Server(connection) | Link::Primary { connection, .. } => {
                    connection.clone().req_packed_commands(pipeline, offset, count).await
                }
                Link::Cluster(connection) => {
                    connection.clone().req_packed_commands(pipeline, offset, count).await
                }
            };
            self.inspect(&dialled, replies.as_deref());
            replies
        })
    }

    fn get_db(&self) -> i64 {
        match &self.0.target {
            Target::Client(client) => client.get_connection_info().redis_settings().db(),
            Target::Server(_, config)
            | Target::Socket(_, config)
            | Target::Sentinel { config, .. }
            | Target::Cluster(_, config) => config.database(),
        }
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}
