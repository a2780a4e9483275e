//! The session of this process: an advisory lock on a dedicated connection. The server releases the lock when
//! the process dies, so it serves as a *crash witness*, by which other replicas detect that at once.
//!
//! An entry that ends with the session contains the key of the lock. Each statement that checks whether the
//! entry is live tries the lock: if it is free, the process or its connection has ended. A restart of the
//! server, a failover or `pg_terminate_backend` also ends the connection. It is then opened again at once,
//! with the same lock. Until then, the server refuses to extend the entry.
//!
//! Silence proves no crash, because a holder that is cut off works on. So the server is told to keep a silent
//! session for longer than the ttl of any entry that ends with it.

use crate::{entry::random, pool::Pool, pooler::POOLER_NOTICE, server::Listener};
use leasehold_core::{
    StoreErrorKind,
    driver::DriverError,
    internal::{
        link,
        sync::{AbortOnDrop, lock},
    },
};
use std::{
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, watch},
    time::sleep,
};

/// How often the connection is checked, because a network failure can break it without any error on the
/// socket.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MIN_RECONNECT_DELAY: Duration = Duration::from_millis(20);
const MAX_RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// How long to wait for the lock before each attempt to terminate an earlier connection that still holds it.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// After this many seconds of silence, the server sends its first keepalive probe. So the last packet that it
/// got can precede a partition by as much, and the ttl counts only from then.
const KEEPALIVE_IDLE_SECS: u64 = 5;
/// How many probes go unanswered before the session ends. Windows always sends this many.
const KEEPALIVE_PROBES: u64 = 10;

/// The result of the last attempt to connect, or `None` while the first one is in progress. A success has the
/// longest ttl, in seconds, that the session outlasts in a partition.
type ConnectStatus = Option<Result<u64, DriverError>>;

/// The session, which is opened when the first entry needs it.
pub(crate) struct Session {
    /// The key of the lock. It stays the same while the store is open, even if the connection changes.
    key: i64,
    pool: Arc<Pool>,
    // A std mutex, because it is never held across an await.
    connection_task: Mutex<Option<ConnectionTask>>,
    demands: Arc<Demands>,
}

/// What writes ask of the task.
#[derive(Default)]
struct Demands {
    /// Wakes the task to check its connection before [`CHECK_INTERVAL`] has passed.
    check_requested: Notify,
    /// The longest ttl of an entry that ends with the session, in seconds.
    ttl_secs: AtomicU64,
}

/// The task that keeps the session connected.
struct ConnectionTask {
    status_rx: watch::Receiver<ConnectStatus>,
    _task: AbortOnDrop,
}

impl Session {
    pub(crate) fn new(pool: Arc<Pool>) -> Self {
        Self { key: random(), pool, connection_task: Mutex::new(None), demands: Arc::default() }
    }

    /// Whether `session` is the id of this session, which is its lock key in decimal.
    pub(crate) fn has_id(&self, session: &str) -> bool {
        session.parse() == Ok(self.key)
    }

    /// Returns the key of the session's lock, for an entry that lives for `ttl`. If the session is not running,
    /// starts it and waits for its first attempt to take the lock. If it would not outlast `ttl` in a partition,
    /// waits until the server has a longer limit.
    ///
    /// Fails if the latest attempt has failed. Success does not prove that the lock is still held.
    pub(crate) async fn wait_for_key(&self, ttl: Duration) -> Result<i64, DriverError> {
        let ttl_secs = ttl.as_secs() + u64::from(ttl.subsec_nanos() > 0);
        let previous_secs = self.demands.ttl_secs.fetch_max(ttl_secs, Ordering::Relaxed);
        // The first demand starts the task, which needs no waking.
        if (1..ttl_secs).contains(&previous_secs) {
            self.request_check();
        }
        let is_decided = |status: &ConnectStatus| match status {
            Some(Ok(covered_secs)) => *covered_secs >= ttl_secs,
            Some(Err(_)) => true,
            None => false,
        };
        let mut status_rx = self.watch_status();
        let status = match status_rx.wait_for(is_decided).await {
            Ok(status) => status.clone(),
            Err(_) => None,
        };
        match status {
            Some(Ok(_)) => Ok(self.key),
            Some(Err(error)) => Err(error),
            None => Err(StoreErrorKind::Closed.into()),
        }
    }

    /// Triggers an immediate check of the connection, because the server may have lost the session.
    pub(crate) fn request_check(&self) {
        self.demands.check_requested.notify_one();
    }

    /// Returns the state of the connection. Starts the task if there is none, or if it has given up.
    fn watch_status(&self) -> watch::Receiver<ConnectStatus> {
        let mut connection_task = lock(&self.connection_task);
        // `has_changed` fails once the task has ended and dropped its sender.
        if let Some(task) = &*connection_task
            && task.status_rx.has_changed().is_ok()
        {
            return task.status_rx.clone();
        }

        let (status_tx, status_rx) = watch::channel(None);
        let task = self.pool.server.runtime.spawn(keep_connected(
            self.pool.clone(),
            self.key,
            self.demands.clone(),
            status_tx,
        ));
        *connection_task = Some(ConnectionTask { status_rx: status_rx.clone(), _task: task.into() });
        status_rx
    }
}

/// Opens the session's connection, and reopens it whenever it ends. Gives up if the first connection fails,
/// because no entry depends on it yet.
async fn keep_connected(
    pool: Arc<Pool>,
    key: i64,
    demands: Arc<Demands>,
    status_tx: watch::Sender<ConnectStatus>,
) {
    let mut backoff = link::backoff(MIN_RECONNECT_DELAY, MAX_RECONNECT_DELAY);
    // The failed connection. It is closed after the next one has the lock, because the server may still
    // consider it open.
    let mut previous = None;
    loop {
        let ttl_secs = demands.ttl_secs.load(Ordering::Relaxed);
        match connect(&pool, key, ttl_secs).await {
            Ok(mut listener) => {
                drop(previous.take());
                backoff.reset();
                status_tx.send_replace(Some(Ok(ttl_secs)));
                wait_for_end(&pool, &mut listener, ttl_secs, &demands, &status_tx).await;
                previous = Some(listener);
            }
            Err(error) => {
                // Writes that wait for the session have not been sent yet, so their outcome is certain.
                status_tx.send_replace(Some(Err(error.with_unknown(false))));
                let has_ever_connected = previous.is_some();
                if !has_ever_connected {
                    return;
                }
                sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// Connects, and takes the lock. If the server has not noticed the end of an earlier connection of ours, that
/// connection is terminated. The lock then passes to this one, and is never free in between.
async fn connect(pool: &Pool, key: i64, ttl_secs: u64) -> Result<Listener, DriverError> {
    let listener = pool.server.connect_witness().await?;
    if !listener.is_session {
        return Err(StoreErrorKind::Config(POOLER_NOTICE.into()).into());
    }

    // `pg_locks` shows a 64-bit key as two 32-bit halves.
    let [a, b, c, d, e, f, g, h] = key.to_be_bytes();
    let high = u32::from_be_bytes([a, b, c, d]);
    let low = u32::from_be_bytes([e, f, g, h]);
    let pid = listener.connection.backend().pid;

    let lock_sql = format!("{}; SELECT pg_catalog.pg_advisory_lock({key})", outlast_sql(ttl_secs));
    let connection = listener.connection.clone();
    let mut lock_request = pin!(connection.execute(&lock_sql));
    loop {
        tokio::select! {
            biased;
            result = &mut lock_request => break result?,
            () = sleep(LOCK_POLL_INTERVAL) => {}
        }
        // The lock was not granted at once, so an earlier connection of this process may still hold it.
        let statement = &pool.server.statements.end_other_holders;
        if let Err(error) = pool.query(pool.renewal_slot(), statement, &[&high, &low, &pid]).await {
            tracing::debug!(error = %error.kind(), "could not look for an earlier session of this process");
        }
    }
    Ok(listener)
}

/// Returns the statements that make the server end a silent session soon after `ttl_secs`, and not before.
fn outlast_sql(ttl_secs: u64) -> String {
    let interval = ttl_secs.div_ceil(KEEPALIVE_PROBES).max(1);
    let limit = KEEPALIVE_IDLE_SECS + interval * KEEPALIVE_PROBES;
    format!(
        "SET tcp_user_timeout = '{limit}s'; SET tcp_keepalives_count = {KEEPALIVE_PROBES}; \
         SET tcp_keepalives_interval = {interval}; SET tcp_keepalives_idle = {KEEPALIVE_IDLE_SECS}"
    )
}

/// Returns when the connection has ended or fails a check, for example because its server is no longer the
/// primary. Meanwhile, it raises the session's limit if a longer ttl than `covered_secs` is demanded.
async fn wait_for_end(
    pool: &Pool,
    Listener { connection, notifications, .. }: &mut Listener,
    mut covered_secs: u64,
    demands: &Demands,
    status_tx: &watch::Sender<ConnectStatus>,
) {
    loop {
        tokio::select! {
            // This connection listens to no channel, so `recv` returns only when it has ended.
            _ = notifications.recv() => return,
            () = demands.check_requested.notified() => {}
            () = sleep(CHECK_INTERVAL) => {}
        }
        let ttl_secs = demands.ttl_secs.load(Ordering::Relaxed);
        if ttl_secs > covered_secs {
            if connection.execute(&outlast_sql(ttl_secs)).await.is_err() {
                return;
            }
            covered_secs = ttl_secs;
            status_tx.send_replace(Some(Ok(covered_secs)));
        }
        if connection.query(&pool.server.statements.check, &[]).await.is_err() {
            return;
        }
    }
}
