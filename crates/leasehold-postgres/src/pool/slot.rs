//! One connection of the pool, and its replacement.
//!
//! A slow server and a dead connection look alike. So a *doubted* connection, whose answer is late, is kept
//! while the next one logs in, and is pinged. It stays if it answers first: a new connection must prepare its
//! statements again, which would keep a saturated server or link saturated. If the login fails, the old
//! connection gets a last chance to answer.

use crate::{
    connection::{Backend, Connection},
    server::Server,
};
use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared, ready},
};
use leasehold_core::{
    StoreErrorKind,
    backoff::Backoff,
    driver::DriverError,
    internal::{
        link::{self, is_renewal},
        sync::lock,
    },
};
use std::{
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::time::sleep;

const MIN_RECONNECT_DELAY: Duration = Duration::from_millis(10);
const MAX_RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// How often a replaced connection is checked for the end of its last request.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a late connection that cannot be replaced gets to answer a ping. The next login waits for that.
const PING_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) type ConnectResult = Result<Arc<Connection>, DriverError>;
/// An attempt to connect, and its result. It continues even if no caller waits for it.
type Connecting = Shared<BoxFuture<'static, ConnectResult>>;

/// Holds one connection, which is opened on first use and replaced when it is no longer usable.
pub(crate) struct Slot {
    // A std mutex, because it is never held across an await.
    state: Arc<Mutex<State>>,
    /// The guard that [`Self::mark_blocking`] clones.
    blocking: BlockingGuard,
}

/// Marks a slot as possibly blocked. Each statement that may wait for a lock holds a clone, so the reference
/// count tells whether there is such a statement.
#[derive(Clone, Default)]
pub(super) struct BlockingGuard {
    holders: Arc<()>,
}

struct State {
    connection: Option<Arc<Connection>>,
    /// The login in progress, which all callers share.
    login: Option<Connecting>,
    /// The delay before the next login, if the last one has failed.
    reconnect_delay: Option<Duration>,
    backoff: Backoff,
    /// The first failure of a login since the last success, until it is logged.
    unreported_failure: Option<DriverError>,
    /// Whether the last connection was late when it was closed.
    was_late: bool,
    /// The server process of a closed connection that did not answer. The next connection terminates that
    /// process.
    stale_backend: Option<Backend>,
}

impl Slot {
    pub(super) fn new() -> Self {
        let backoff = link::backoff(MIN_RECONNECT_DELAY, MAX_RECONNECT_DELAY);
        let state = State {
            connection: None,
            login: None,
            reconnect_delay: None,
            backoff,
            unreported_failure: None,
            was_late: false,
            stale_backend: None,
        };
        Self { state: Arc::new(state.into()), blocking: BlockingGuard::default() }
    }

    /// Marks the slot as possibly blocked until the guard is dropped.
    pub(super) fn mark_blocking(&self) -> BlockingGuard {
        self.blocking.clone()
    }

    /// Whether a statement that may wait for a lock is using the slot.
    pub(super) fn may_be_blocked(&self) -> bool {
        // One reference is the slot's own.
        Arc::strong_count(&self.blocking.holders) > 1
    }

    /// Returns the slot's connection, even if it is not usable.
    pub(crate) fn current(&self) -> Option<Arc<Connection>> {
        lock(&self.state).connection.clone()
    }

    /// Whether the slot has a usable connection. A doubted one does not count.
    pub(super) fn is_open(&self) -> bool {
        self.current().is_some_and(|connection| connection.is_usable())
    }

    /// Whether the slot has no connection, and its last login has failed. Silence does not count, because the
    /// other connections to that server are then likely to be dead too.
    pub(super) fn is_refused(&self) -> bool {
        let state = lock(&self.state);
        state.connection.is_none() && state.reconnect_delay.is_some() && !state.was_late
    }

    pub(super) fn take_unreported_failure(&self) -> Option<DriverError> {
        lock(&self.state).unreported_failure.take()
    }

    pub(super) fn pending_requests(&self) -> usize {
        self.current().map_or(0, |connection| connection.pending_requests())
    }

    pub(super) fn doubt(&self) {
        if let Some(connection) = self.current() {
            connection.doubt();
        }
    }

    /// Returns the slot's connection, if it is doubted and the current task is renewing a lease. A renewal
    /// cannot wait for the replacement, so it tries this connection too.
    pub(super) fn doubted_for_renewal(&self) -> Option<Arc<Connection>> {
        if !is_renewal() {
            return None;
        }
        self.current().filter(|connection| connection.may_answer() && !connection.is_usable())
    }

    /// Returns the slot's connection, or opens a new one if it is not usable. The login is spawned by this
    /// call, even if the future is never polled, and concurrent callers share it.
    pub(crate) fn connection(&self, server: &Arc<Server>) -> impl Future<Output = ConnectResult> + use<> {
        let mut state = lock(&self.state);
        match &state.connection {
            Some(connection) if connection.is_usable() => return ready(Ok(connection.clone())).left_future(),
            Some(connection) if !connection.may_answer() => state.close(),
            _ => {}
        }

        let reconnect_delay = state.reconnect_delay;
        let login = state.login.get_or_insert_with(|| {
            let task = server.runtime.spawn(replace_connection(
                Arc::downgrade(&self.state),
                server.clone(),
                reconnect_delay,
            ));
            async { task.await.unwrap_or_else(|_| Err(StoreErrorKind::Closed.into())) }.boxed().shared()
        });
        login.clone().right_future()
    }
}

impl State {
    /// Drops the connection. If it has timed out, its server process may linger, and is recorded for
    /// termination.
    fn close(&mut self) {
        let Some(connection) = self.connection.take() else { return };
        self.was_late = connection.is_late();
        if connection.has_timed_out() {
            self.stale_backend = Some(connection.backend());
        }
    }

    fn forget_failures(&mut self) {
        self.reconnect_delay = None;
        self.unreported_failure = None;
        self.backoff.reset();
    }

    /// Closes an unusable connection on which no answer is awaited.
    fn close_if_unused(&mut self) {
        if let Some(connection) = &self.connection
            && !connection.is_usable()
            && connection.pending_requests() == 0
        {
            self.close();
        }
    }
}

/// Logs in, and puts the new connection into the slot. Terminates the backend of the old connection if that
/// has timed out.
async fn replace_connection(
    slot: Weak<Mutex<State>>,
    server: Arc<Server>,
    reconnect_delay: Option<Duration>,
) -> ConnectResult {
    if let Some(reconnect_delay) = reconnect_delay {
        sleep(reconnect_delay).await;
    }
    let result = tokio::select! {
        biased;
        Some(connection) = keep_if_answering(&slot) => return Ok(connection),
        result = server.connect() => result.map_err(DriverError::from),
    };
    let Some(slot) = slot.upgrade() else { return result };

    if result.is_err() {
        let old_connection = lock(&slot).connection.clone();
        if let Some(old_connection) = old_connection
            && old_connection.is_late()
            && old_connection.may_answer()
            && old_connection.pending_requests() == 0
        {
            old_connection.ping(PING_TIMEOUT).await;
        }
    }

    // This also runs after a failed login, because the old connection may occupy the last session that the
    // server allows.
    lock(&slot).close_if_unused();
    if let Ok(connection) = &result {
        let stale_backend = lock(&slot).stale_backend.take();
        if let Some(backend) = stale_backend {
            server.terminate_backend(connection, backend).await;
        }
    }

    let mut state = lock(&slot);
    state.login = None;
    match &result {
        Ok(connection) => {
            state.forget_failures();
            if let Some(old_connection) = state.connection.replace(connection.clone()) {
                server.runtime.spawn(drain(old_connection, Arc::downgrade(&slot), server.clone()));
            }
        }
        Err(error) => {
            if state.reconnect_delay.is_none() {
                state.unreported_failure = Some(error.clone());
            }
            state.reconnect_delay = Some(state.backoff.next_delay());
            if let Some(old_connection) = &state.connection
                && old_connection.is_usable()
            {
                return Ok(old_connection.clone());
            }
        }
    }
    result
}

/// Pings the late connection of the slot, if it has one. If that answers, ends the slot's login, and returns it.
async fn keep_if_answering(slot: &Weak<Mutex<State>>) -> Option<Arc<Connection>> {
    let connection = lock(&*slot.upgrade()?).connection.clone()?;
    // The login has a time limit, and this ends with it.
    if !connection.ping(Duration::MAX).await || !connection.is_usable() {
        return None;
    }
    let slot = slot.upgrade()?;
    let mut state = lock(&slot);
    state.login = None;
    state.forget_failures();
    Some(connection)
}

/// Waits for the requests of a replaced connection, and terminates its backend if they got no answer.
async fn drain(old_connection: Arc<Connection>, slot: Weak<Mutex<State>>, server: Arc<Server>) {
    while old_connection.pending_requests() > 0 {
        sleep(DRAIN_POLL_INTERVAL).await;
    }
    let current = slot.upgrade().and_then(|slot| lock(&slot).connection.clone());
    if let Some(current) = current
        && old_connection.has_timed_out()
    {
        server.terminate_backend(&current, old_connection.backend()).await;
    }
}
