//! Keeps a session with one member of the ensemble, and opens a new one when that member fails.
//!
//! The store has no ephemeral nodes, so a session can be replaced without losing a lease. The ZooKeeper
//! client could fail over by itself, but its single timeout cannot be both short enough for a dead member and
//! long enough for a slow one.
//!
//! Instead, a late response makes the link open a second session in the background. That session replaces the
//! current one only if no response at all has arrived meanwhile.

use crate::{
    config::{Config, Sasl},
    error::{driver_error, unsent_error},
    member,
    session_tasks::SessionTasks,
    tunnel::Tunnels,
};
use leasehold_core::{
    AttemptId, BootClock, Clock, StoreErrorKind,
    driver::{DriverError, or_doubt as on_late_response},
    internal::link::{Limits, backoff, first_ok},
};
use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{Mutex, OnceCell, watch},
    time::{sleep, timeout},
};
use zookeeper_client::{Acls, Client, CreateMode, CreateOptions, Error, SaslOptions, SessionState};

/// How long the ensemble keeps the session of a silent client. The client drops a silent connection after 2/5
/// of this time, which is 16 s.
const SESSION_TIMEOUT: Duration = Duration::from_secs(40);
/// The first pause before a throttled request is repeated.
const MIN_THROTTLE_PAUSE: Duration = Duration::from_millis(50);
/// The longest such pause.
const MAX_THROTTLE_PAUSE: Duration = Duration::from_secs(1);

/// The time limit for logging in at one member, in round trips.
///
/// If `connect_timeout` is configured, it replaces this limit and that of a caller, and is not multiplied.
const LOGIN_ROUND_TRIPS: u32 = 3;
/// The limit for trying all members. It is longer, so that a silent member does not hide another's refusal.
const OPEN_ROUND_TRIPS: u32 = LOGIN_ROUND_TRIPS + 1;
/// The limit for a caller that needs a session, including its wait for another caller's attempt.
const CALLER_ROUND_TRIPS: u32 = OPEN_ROUND_TRIPS + 1;

/// The connection to the ensemble, shared by all requests and subscriptions of a store.
pub(crate) struct Link {
    weak_self: Weak<Self>,
    config: Config,
    /// The current session, if any. Pending requests watch it, and fail when it is replaced.
    session: watch::Sender<Option<Session>>,
    session_tasks: SessionTasks,
    /// Held while a session is opened.
    opening: Mutex<()>,
    /// The loopback proxies through which the client reaches the members.
    tunnels: OnceCell<Tunnels>,
    /// The number of responses so far. A session counts as silent while this does not change.
    response_count: AtomicUsize,
    /// Whether nothing was sent since [`Self::take_idle`] was called.
    is_idle: AtomicBool,
}

/// A client that is logged in at one member, and confined to the chroot.
struct Session {
    client: Client,
    /// The index of the session's member in the configuration.
    member: usize,
    /// The password at the time of the login, to detect that it has been rotated.
    password: Option<Arc<str>>,
}

/// How one attempt to connect presents the user and the password.
#[derive(Clone, Copy)]
enum LoginMethod {
    Digest,
    Sasl,
    Both,
}

impl Link {
    pub(crate) fn new(config: &Config) -> Arc<Self> {
        Arc::new_cyclic(|weak_self| Self {
            weak_self: weak_self.clone(),
            config: config.clone(),
            tunnels: OnceCell::new(),
            session: watch::Sender::new(None),
            session_tasks: SessionTasks::default(),
            opening: Mutex::new(()),
            response_count: AtomicUsize::new(0),
            is_idle: AtomicBool::new(false),
        })
    }

    pub(crate) const fn limits(&self) -> &Limits {
        &self.config.limits
    }

    pub(crate) const fn session_tasks(&self) -> &SessionTasks {
        &self.session_tasks
    }

    /// Returns whether no request was sent since the previous call, and starts a new idle period.
    pub(crate) fn take_idle(&self) -> bool {
        self.is_idle.swap(true, Relaxed)
    }

    /// Returns a connected client, and opens a new session if necessary. A disconnected client is never
    /// reused, because it would queue requests and send them after their callers have given up.
    pub(crate) async fn client(&self) -> Result<Client, DriverError> {
        if let Some(client) = self.connected_client() {
            return Ok(client);
        }

        let get_or_open = async {
            let _opening = self.opening.lock().await;
            // Another caller may have opened a session during the wait for the lock.
            if let Some(client) = self.connected_client() {
                return Ok(client);
            }
            let session = self.open().await?;
            let client = session.client.clone();
            self.session.send_replace(Some(session));
            Ok(client)
        };

        match timeout(self.limits().connect(CALLER_ROUND_TRIPS), Box::pin(get_or_open)).await {
            Ok(client) => client,
            Err(_) => Err(self.diagnose_no_connection().await),
        }
    }

    fn connected_client(&self) -> Option<Client> {
        let client = self.session.borrow().as_ref()?.client.clone();
        if client.state() == SessionState::SyncConnected { Some(client) } else { None }
    }

    fn password(&self) -> Option<Arc<str>> {
        self.config.login.as_ref().map(|(_, password)| password.reveal())
    }

    /// Drops the session after a denial if the password has changed, so that the next request logs in again.
    pub(crate) fn on_error(&self, error: &DriverError) {
        if *error.kind() == StoreErrorKind::Denied {
            let password = self.password();
            self.session.send_if_modified(|session| {
                let outdated_session = session.take_if(|current| current.password != password);
                outdated_session.is_some()
            });
        }
    }

    /// Opens another session in the background. It replaces the current one if the number of responses still
    /// equals `response_count` by then.
    fn replace_session_if_silent(&self, response_count: usize) {
        let Some(link) = self.weak_self.upgrade() else { return };
        tokio::spawn(async move {
            let is_silent = || link.response_count.load(Relaxed) == response_count;
            if !is_silent() {
                return;
            }
            // If the lock is taken, another task is already opening a session.
            let Ok(_opening) = link.opening.try_lock() else { return };
            // A failure is ignored, because the next late response tries again.
            let Ok(session) = link.open().await else { return };
            if is_silent() {
                link.session.send_replace(Some(session));
            }
        });
    }

    /// Opens a session. Tries the members in turn, beginning with the one after the current member.
    ///
    /// Also starts the tunnels and creates the chroot, if they do not exist yet.
    async fn open(&self) -> Result<Session, DriverError> {
        let limits = self.limits();
        let member_count = self.config.members.len();
        let password = self.password();

        // A failure to start the tunnels is fatal only with TLS or mandatory SASL. Otherwise, the client
        // connects directly, which is slower.
        let needs_tunnels = self.config.tls.is_some() || self.config.sasl == Sasl::Required;
        if let Err(error) = self.open_tunnels().await
            && needs_tunnels
        {
            return Err(DriverError::refused(StoreErrorKind::Other).because(error));
        }

        let current_member = self.session.borrow().as_ref().map(|session| session.member);
        let first = match current_member {
            Some(member) => member + 1,
            // The first session starts at a random member.
            None => usize::from(AttemptId::random().as_bytes()[0]),
        };
        let attempt = || async {
            let attempts =
                (first..first + member_count).map(|member| self.connect(member % member_count)).collect();
            // The next member is tried after this delay, without giving up the previous one. If all fail, a
            // rejected login is reported in preference to other errors.
            let hedge_delay = limits.renewal_patience();
            first_ok(hedge_delay, attempts, |error| *error == Error::AuthFailed)
                .await
                .unwrap_or(Err(Error::NoHosts))
        };
        let limit = limits.connect(1) * OPEN_ROUND_TRIPS;
        let (client, member) = match limits.dial(&self.config.address(), limit, attempt).await {
            Some(Ok(connection)) => connection,
            Some(Err(Error::AuthFailed)) => return Err(driver_error(&Error::AuthFailed)),
            _ => return Err(self.diagnose_no_connection().await),
        };

        // Check the chroot for every session, because the ensemble may have lost its data since the last one.
        self.ensure_chroot(&client).await?;
        let client = client.chroot(&*self.config.chroot).map_err(|_| StoreErrorKind::Other)?;
        Ok(Session { client, member, password })
    }

    /// Starts the tunnels, unless they are already running.
    async fn open_tunnels(&self) -> std::io::Result<&Tunnels> {
        self.tunnels.get_or_try_init(|| Tunnels::open(&self.config.members, self.config.tls.as_ref())).await
    }

    /// Logs in at a member, and returns the client with the member's index.
    ///
    /// The client does not report why a login failed. So with a user and [`Sasl::Fallback`], every failure
    /// other than a timeout is retried with SASL.
    async fn connect(&self, member: usize) -> Result<(Client, usize), Error> {
        let method = match self.config.sasl {
            Sasl::Required => LoginMethod::Sasl,
            Sasl::Disabled | Sasl::Fallback => LoginMethod::Digest,
        };
        let first_result = Box::pin(self.log_in(member, method)).await;
        let may_be_rejected =
            self.config.login.is_some() && !matches!(first_result, Ok(_) | Err(Error::Timeout));
        if may_be_rejected && self.config.sasl == Sasl::Fallback {
            // The digest login is sent again, because the nodes may belong to that identity.
            return Box::pin(self.log_in(member, LoginMethod::Both)).await.or(first_result);
        }
        first_result
    }

    /// Makes one attempt for [`Self::connect`], through the member's tunnel if there is one.
    async fn log_in(&self, member: usize, method: LoginMethod) -> Result<(Client, usize), Error> {
        let mut connector = Client::connector().with_session_timeout(SESSION_TIMEOUT).with_fail_eagerly();
        if let Some((user, password)) = &self.config.login {
            let password = password.reveal().to_string();
            if matches!(method, LoginMethod::Digest | LoginMethod::Both) {
                connector = connector.with_auth("digest", format!("{user}:{password}").as_bytes());
            }
            if matches!(method, LoginMethod::Sasl | LoginMethod::Both) {
                connector = connector.with_sasl(SaslOptions::digest_md5(user.clone(), password));
            }
        }

        let address = match self.tunnels.get() {
            Some(tunnels) => tunnels.local_addresses[member].to_string(),
            None => self.config.members[member].to_string(),
        };
        let connect = self.session_tasks.enter(Box::pin(connector.connect(&address)));
        let client = timeout(self.limits().connect(LOGIN_ROUND_TRIPS), connect).await;
        Ok((client.unwrap_or(Err(Error::Timeout))?, member))
    }

    /// Creates the chroot if it is missing. Fails if its parent is missing too.
    async fn ensure_chroot(&self, client: &Client) -> Result<(), DriverError> {
        let chroot = &*self.config.chroot;
        let stat = self
            .send_while_opening(|| client.check_stat(chroot))
            .await
            .map_err(|error| driver_error(&error))?;
        if stat.is_some() {
            return Ok(());
        }

        let options = self.options(CreateMode::Persistent);
        match self.send_while_opening(|| client.create(chroot, b"", &options)).await {
            Ok(_) | Err(Error::NodeExists) => Ok(()),
            Err(Error::NoNode) => {
                let (parent, _) = chroot.rsplit_once('/').unwrap_or_default();
                let why = format!(
                    "node {parent} does not exist in ZooKeeper, so {chroot} cannot be created; check the \
                     address, or run `create {parent}`"
                );
                Err(StoreErrorKind::NotLaidOut(why.into()).into())
            }
            Err(error) => Err(driver_error(&error).with_unknown(false)),
        }
    }

    /// Asks the members why no session could be opened, because the client does not report it.
    async fn diagnose_no_connection(&self) -> DriverError {
        let mut message = String::new();
        for member in &self.config.members {
            match member::status(member, self.config.tls.as_ref(), self.limits().patience()).await {
                Ok(status) if status.contains("not currently serving") => {
                    return unsent_error(
                        "a member answers, but can reach too few of the others to accept requests: start them",
                    );
                }
                Ok(_) => {
                    return unsent_error(
                        "a member answers, but opened no session in time; it has lost its leader, requires \
                         another user or password for SASL, is overloaded, or has reached maxClientCnxns",
                    );
                }
                Err(error) => message = error.to_string(),
            }
        }
        unsent_error(&message)
    }

    /// Returns the options for a new node. If the address has a user, only that user may access the node.
    pub(crate) fn options(&self, mode: CreateMode) -> CreateOptions<'static> {
        mode.with_acls(if self.config.login.is_some() { Acls::creator_all() } else { Acls::anyone_all() })
    }

    /// Sends a request on the current session, with a timeout. Calls `request` again if the server throttles
    /// it.
    pub(crate) async fn send<T, F>(&self, mut request: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.retry_if_throttled(|| self.await_response(request())).await
    }

    /// Sends a request on a session that is being opened. The response is not counted, because it would make
    /// the silent session that is being replaced look alive.
    async fn send_while_opening<T, F>(&self, mut request: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let limits = self.limits();
        self.retry_if_throttled(|| {
            let response = timeout(limits.request(), limits.timed(request()));
            async { response.await.unwrap_or(Err(Error::Timeout)) }
        })
        .await
    }

    /// Retries a throttled request with backoff, until the request timeout. That is safe, because the server
    /// throttles before it carries anything out.
    async fn retry_if_throttled<T, F>(&self, mut request: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let sent_at = BootClock.now();
        let mut pauses = None;
        loop {
            match request().await {
                Err(Error::Throttled) if BootClock.now().since(sent_at) < self.limits().request() => {
                    let pauses =
                        pauses.get_or_insert_with(|| backoff(MIN_THROTTLE_PAUSE, MAX_THROTTLE_PAUSE));
                    sleep(pauses.next_delay()).await;
                }
                response => return response,
            }
        }
    }

    /// Sends a read after a `sync`, so that the member first catches up with the leader.
    pub(crate) async fn send_synced<T, F>(
        &self,
        client: &Client,
        mut read: impl FnMut() -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.send(|| {
            let sync = client.sync("/");
            let read = read();
            async { sync.await.and(read.await) }
        })
        .await
    }

    /// Waits for a response on the current session. Fails after the timeout, or when the session is replaced.
    ///
    /// If the response is late, starts to replace the session in the background.
    async fn await_response<T>(&self, request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let limits = self.limits();
        let response_count = self.response_count.load(Relaxed);
        let mut session = self.session.subscribe();
        self.is_idle.store(false, Relaxed);
        // After the hedge delay, keep waiting, but also start to open another session.
        let hedge_delay = limits.patience();
        let hedged_request = on_late_response(Some(hedge_delay), limits.timed(request), || {
            self.replace_session_if_silent(response_count);
        });
        tokio::select! {
            biased;
            result = timeout(limits.for_caller(limits.request()), hedged_request) => {
                let Ok(response) = result else {
                    self.replace_session_if_silent(response_count);
                    return Err(Error::Timeout);
                };
                self.response_count.fetch_add(1, Relaxed);
                response
            }
            _ = session.changed() => Err(Error::ConnectionLoss),
        }
    }
}
