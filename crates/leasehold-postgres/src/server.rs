//! Opens connections to the server, applies the session settings, and detects a pooler in between.

use crate::{
    config::Config,
    connection::{Backend, Connection},
    error::{Fault, LOCK_TIMEOUT},
    login::{SessionKind, log_in},
    pooler::{POOLER_NOTICE, is_one_session},
    statements::Statements,
};
use leasehold_core::{
    AttemptId, BootClock, Clock, Moment, StoreErrorKind,
    driver::{DriverError, ServerClock},
    internal::{link::Limits, timing::MAX_TTL},
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};
use tokio::{runtime::Handle, sync::mpsc, task::JoinSet, time::timeout};
use tokio_postgres::{Notification, config::TargetSessionAttrs, error::SqlState};
use tokio_postgres_rustls::MakeRustlsConnect;

/// Settings for sessions that belong to leasehold alone. They are sent with the login, so a session has
/// either all of them or none.
///
/// Cached plans outlive the growth of the table, so the planner settings forbid the full scans that look
/// cheap while it is empty. The TCP settings let the server drop a vanished host after 11 seconds, instead of
/// two hours on most systems. Keepalives pause while an answer or a notification is unacknowledged, which is
/// the case that `tcp_user_timeout` covers. The [crash witness](crate::session) sets longer limits.
const SETTINGS: &str = "-c search_path=pg_catalog,pg_temp -c default_transaction_isolation=read\\ committed -c jit=off \
    -c plan_cache_mode=force_generic_plan -c enable_seqscan=off -c enable_hashjoin=off -c enable_mergejoin=off \
    -c tcp_keepalives_idle=5 -c tcp_keepalives_interval=2 -c tcp_keepalives_count=3 -c tcp_user_timeout=11000";

/// The largest number of unread notifications. If there are more, the connection is closed, and the missed
/// changes are read.
const MAX_UNREAD_NOTIFICATIONS: usize = 4_096;
/// The longest wait for a session during the check for a pooler. The pooler may have few sessions, and other
/// clients wait for them too.
const POOLER_WAIT_TIMEOUT: Duration = Duration::from_millis(500);
/// The limit for the whole check for a pooler, as a multiple of the response timeout.
const POOLER_CHECK_FACTOR: u32 = 4;
/// How many round trips to allow for the login at one host, including TLS, SCRAM and the greeting.
/// With a ttl of 30 s, this gives 6 × 5 s. It is ignored if `connect_timeout` is set.
pub(crate) const HOST_LOGIN_ROUND_TRIPS: u32 = 6;
/// How many round trips to allow for all hosts together, or how many times `connect_timeout`. With one more, a silent host times out first, so
/// that another host's refusal can be reported instead of a timeout.
const OVERALL_LOGIN_ROUND_TRIPS: u32 = HOST_LOGIN_ROUND_TRIPS + 1;

/// Opens a store's connections, and holds what they share: settings, statements, and what is known about the
/// server.
pub(crate) struct Server {
    pub(crate) config: Config,
    pub(crate) limits: Arc<Limits>,
    pub(crate) statements: Statements,
    client_config: tokio_postgres::Config,
    tls: MakeRustlsConnect,
    /// The tokio runtime for the connections: the one on which the store was opened.
    pub(crate) runtime: Handle,
    /// Whether the server refuses settings with the login, as poolers do.
    refuses_settings: AtomicBool,
    /// Whether the peer is known to be a pooler in transaction mode. Once set, this is not checked again.
    is_transaction_pooler: AtomicBool,
    pub(crate) clock: ServerClock,
}

/// What a connection is opened for.
enum Purpose {
    Requests,
    Notifications(mpsc::Sender<Notification>),
    /// The crash witness. It gets no notifications, but the channel closes when the connection ends.
    Witness(mpsc::Sender<Notification>),
}

/// A connection, and the channel for its notifications, if it receives any.
pub(crate) struct Listener {
    pub(crate) connection: Arc<Connection>,
    /// The received notifications. The channel closes when the connection ends, except in a listener from
    /// [`Self::without_notifications`].
    pub(crate) notifications: mpsc::Receiver<Notification>,
    /// Whether the connection is a single server session, which notifications and session locks need.
    pub(crate) is_session: bool,
    /// Keeps `notifications` open if the connection never receives any.
    _idle_sender: Option<mpsc::Sender<Notification>>,
}

impl Listener {
    /// Wraps a pooled connection, which receives no notifications. The caller must poll.
    pub(crate) fn without_notifications(connection: Arc<Connection>) -> Self {
        let (notifications_tx, notifications) = mpsc::channel(1);
        Self { connection, notifications, is_session: false, _idle_sender: Some(notifications_tx) }
    }
}

impl Server {
    /// Reads the settings for connections. They will run on the current tokio runtime.
    pub(crate) fn new(config: &Config) -> Result<Self, StoreErrorKind> {
        let (client_config, tls) = config.connector()?;
        let needs_primary = client_config.get_target_session_attrs() == TargetSessionAttrs::ReadWrite;
        Ok(Self {
            statements: Statements::new(config.schema(), needs_primary, config.allows_read_only),
            limits: config.limits.clone().into(),
            config: config.clone(),
            client_config,
            tls,
            runtime: Handle::current(),
            refuses_settings: AtomicBool::new(false),
            is_transaction_pooler: AtomicBool::new(false),
            clock: ServerClock::default(),
        })
    }

    /// Opens a connection for requests.
    pub(crate) async fn connect(self: &Arc<Self>) -> Result<Arc<Connection>, Fault> {
        self.connect_for(Purpose::Requests).await
    }

    /// Connects, on the runtime of the store. Dropping the future ends the attempts.
    async fn connect_for(self: &Arc<Self>, purpose: Purpose) -> Result<Arc<Connection>, Fault> {
        let server = self.clone();
        let connecting = async move { server.log_in_with_settings(&purpose).await.map(Arc::new) };
        let mut task = JoinSet::new();
        task.spawn_on(connecting, &self.runtime);
        task.join_next().await.and_then(Result::ok).unwrap_or_else(|| Err(StoreErrorKind::Closed.into()))
    }

    /// Terminates the server process of a connection that did not answer, so that such backends do not pile
    /// up. The request is sent on `connection`, and only if that does not go through a pooler.
    pub(crate) async fn terminate_backend(&self, connection: &Arc<Connection>, backend: Backend) {
        let Backend { pid, seen_at, server_started_at } = backend;
        if !connection.is_direct() {
            return;
        }
        let statement = &self.statements.terminate_backend;
        let result = connection.query(statement, &[&pid, &seen_at, &server_started_at]).await;
        // A failure is only logged: the role may lack the permission, and the new connection works
        // regardless.
        if let Err(fault) = result {
            let code = fault.code().map(SqlState::code);
            tracing::warn!(
                store = %self.config.address(),
                pid,
                code,
                "could not end a session that does not answer"
            );
        }
    }

    /// Logs in with [`SETTINGS`]. If a pooler refuses them, this and all later logins go without.
    async fn log_in_with_settings(&self, purpose: &Purpose) -> Result<Connection, Fault> {
        // The marker is sent with the settings and read back afterwards. If the session has logged in with it,
        // that session was made for this connection, which then counts as direct.
        let session_marker = AttemptId::random().to_hex();
        if !self.refuses_settings.load(Ordering::Relaxed) {
            let user_options = self.client_config.get_options().unwrap_or_default();
            // This limit covers the login and table locks. It is below the response timeout, so that the
            // server gives up first and the outcome is certain.
            let lock_timeout = (self.limits.response() * 3 / 4).max(LOCK_TIMEOUT).as_millis();
            let mut client_config = self.client_config.clone();
            client_config.options(format!(
                "{user_options} {SETTINGS} -c lock_timeout={lock_timeout} -c leasehold.session={session_marker}"
            ));
            match self.dial(client_config, purpose, &session_marker).await {
                Err(fault) if fault.may_refuse_settings() => {
                    self.refuses_settings.store(true, Ordering::Relaxed);
                }
                result => return result,
            }
        }
        self.dial(self.client_config.clone(), purpose, &session_marker).await
    }

    /// Searches the hosts for the primary, and begins further searches while that has no outcome.
    async fn dial(
        &self,
        mut client_config: tokio_postgres::Config,
        purpose: &Purpose,
        session_marker: &str,
    ) -> Result<Connection, Fault> {
        // Passwords and certificates are read again, because their files may have been rotated since the
        // store was opened.
        if let Some(password) = &self.config.password {
            client_config.password(&*password.reveal());
        }
        let tls = if self.config.tls.files.is_in_files() { &self.config.tls.connector()? } else { &self.tls };
        if matches!(purpose, Purpose::Witness(_)) {
            // If this kernel gave up the connection in a partition, it would reset it after the healing. The
            // server would take that for a crash. The witness finds a dead connection by its own checks.
            client_config.keepalives(false).tcp_user_timeout(MAX_TTL);
        }

        let limit = self.limits.connect(HOST_LOGIN_ROUND_TRIPS);
        let connect = |config| self.open_at(config, tls, purpose, session_marker);
        let search = || log_in(&client_config, limit, self.config.allows_read_only, connect);
        let overall_limit = self.limits.connect(1) * OVERALL_LOGIN_ROUND_TRIPS;
        match self.limits.dial(&self.config.address(), overall_limit, search).await {
            None | Some(Err(Fault::Timeout(_))) => Err(DriverError::refused(StoreErrorKind::TimedOut(limit))
                .because("the login took too long; for a slow server, raise connect_timeout in the address")
                .into()),
            Some(login) => login,
        }
    }

    /// Logs in at one address, and identifies the server process behind the new connection.
    async fn open_at(
        &self,
        config: tokio_postgres::Config,
        tls: &MakeRustlsConnect,
        purpose: &Purpose,
        session_marker: &str,
    ) -> Result<(Connection, SessionKind), Fault> {
        let login = Box::pin(config.connect(tls.clone())).await?;
        let notifications = match purpose {
            Purpose::Requests => None,
            Purpose::Notifications(sender) | Purpose::Witness(sender) => Some(sender.clone()),
        };
        let mut connection = Connection::new(login, notifications, self.limits.clone(), self.runtime.clone());

        let sent_at = BootClock.now();
        let rows = connection.query_first(&self.statements.greeting).await?;
        let Some(row) = rows.first() else { return Err(StoreErrorKind::Other.into()) };
        let pid: i32 = row.try_get(0)?;
        let seen_at: SystemTime = row.try_get(1)?;
        let reported_marker: Option<&str> = row.try_get(2)?;
        let server_started_at: SystemTime = row.try_get(3)?;
        let is_read_only: bool = row.try_get(4)?;
        let is_standby: bool = row.try_get(5)?;
        connection.set_backend(
            Backend { pid, seen_at, server_started_at },
            reported_marker == Some(session_marker),
        );

        if is_standby {
            return Ok((connection, SessionKind::Standby));
        }
        // Tokens follow this clock, so that of a standby must not count.
        self.record_time(seen_at, sent_at);
        Ok((connection, if is_read_only { SessionKind::ReadOnly } else { SessionKind::Writable }))
    }

    /// Whether notifications can be received: a connection is left for them, and no pooler is known to lose
    /// them.
    pub(crate) fn has_notifications(&self) -> bool {
        self.config.connections > 1 && !self.is_transaction_pooler.load(Ordering::Relaxed)
    }

    /// Opens a connection for notifications.
    pub(crate) async fn listen(self: &Arc<Self>) -> Result<Listener, Fault> {
        self.open_listener(Purpose::Notifications).await
    }

    /// Opens the connection of the crash witness.
    pub(crate) async fn connect_witness(self: &Arc<Self>) -> Result<Listener, Fault> {
        self.open_listener(Purpose::Witness).await
    }

    async fn open_listener(
        self: &Arc<Self>,
        purpose: fn(mpsc::Sender<Notification>) -> Purpose,
    ) -> Result<Listener, Fault> {
        let (notifications_tx, notifications) = mpsc::channel(MAX_UNREAD_NOTIFICATIONS);
        let connection = self.connect_for(purpose(notifications_tx)).await?;
        let is_session = connection.is_direct() || self.is_one_session(&connection).await?;
        if !is_session {
            // The diagnosis at startup has already warned about this.
            tracing::debug!(store = %self.config.address(), "{POOLER_NOTICE}");
        }
        Ok(Listener { connection, notifications, is_session, _idle_sender: None })
    }

    /// Whether all statements of a connection reach one session. The check briefly opens a second connection.
    /// A negative result is cached, and makes [`Self::has_notifications`] return `false`.
    pub(crate) async fn is_one_session(self: &Arc<Self>, connection: &Connection) -> Result<bool, Fault> {
        if self.is_transaction_pooler.load(Ordering::Relaxed) {
            return Ok(false);
        }

        let other = self.connect().await?;
        let wait_limit = self.limits.response().min(POOLER_WAIT_TIMEOUT);
        let check = is_one_session(connection.client(), connection.backend().pid, other.client(), wait_limit);
        // Each wait for a session has its own limit. This one is for a server that does not answer at all.
        match timeout(self.limits.response().saturating_mul(POOLER_CHECK_FACTOR), check).await {
            Ok(answer) => {
                let is_session = answer?;
                self.is_transaction_pooler.store(!is_session, Ordering::Relaxed);
                Ok(is_session)
            }
            Err(_) => Err(Fault::Timeout(self.limits.response())),
        }
    }

    /// Records the server's clock, from the answer to a request that was sent at `sent_at`.
    pub(crate) fn record_time(&self, time: SystemTime, sent_at: Moment) {
        self.clock.learn(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default(), sent_at);
    }
}
