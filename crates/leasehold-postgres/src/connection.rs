//! One connection to the server: runs statements within time limits, and tracks whether the server still
//! answers.
//!
//! A connection is *doubted* when an answer is late, and has *timed out* when a request has exceeded its time
//! limit. The pool avoids it in both cases, until a successful answer clears both flags. A *retired*
//! connection is never used again.
//!
//! Only a direct connection pipelines its requests. If a client ends between two answers, PgBouncer before 1.22.1
//! passes the session on, and another client receives the second answer as its own. So behind a pooler, requests
//! take turns, and renewals go first. One whose caller stops polling it keeps its turn, so the connection is replaced.

use crate::{
    error::{Fault, describe_error, unreplicated_error},
    login::{Login, Stream},
    statements::{Effect, MAX_PREPARED, Statement},
};
use futures_util::FutureExt;
use leasehold_core::{
    driver::or_doubt,
    internal::link::{Limits, is_renewal},
};
use leasehold_postgres_locks::warns_of_no_standby;
use std::{
    future::poll_fn,
    mem,
    pin::{Pin, pin},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, SystemTime},
};
use tokio::{
    runtime::Handle,
    sync::{Mutex, mpsc},
    task::AbortHandle,
    time::timeout,
};
use tokio_postgres::{AsyncMessage, Client, Error, Notification, Row, Socket, types::ToSql};

/// The code of the warnings that our own SQL raises for the operator. Other warnings are not logged, since a
/// user's trigger may quote rows.
const OPERATOR_WARNING: &str = "01LH0";

/// The longest statement, in bytes, whose text is sent twice to save a round trip. Those of batches are longer.
const MAX_DOUBLED_SQL: usize = 4_096;

/// The parameters of a statement.
pub(crate) type Values<'a> = &'a [&'a (dyn ToSql + Sync)];

/// The server process of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Backend {
    pub(crate) pid: i32,
    /// The server's time just after the process started. A process with the same pid that started later is
    /// another one.
    pub(crate) seen_at: SystemTime,
    /// When the server started. After a failover, another server may have a process with the same pid.
    pub(crate) server_started_at: SystemTime,
}

/// A connection, which answers requests in order. Dropping it closes the socket, without waiting for
/// outstanding answers.
pub(crate) struct Connection {
    client: Client,
    task: AbortHandle,
    limits: Arc<Limits>,
    runtime: Handle,
    backend: Backend,
    /// Whether the server's session has begun with the settings of this login. If so, the connection is one
    /// server session, which no pooler shares with other clients.
    is_direct: bool,
    /// The cache of prepared statements. Only a direct connection uses it, because behind a pooler a name
    /// could refer to another client's statement.
    prepared: [OnceLock<tokio_postgres::Statement>; MAX_PREPARED],
    /// Each is locked while its statement is being prepared.
    preparing: [Arc<Mutex<()>>; MAX_PREPARED],
    /// Unless the connection is direct, each request locks this. It says whether the last one has had its whole answer.
    turn: Mutex<bool>,
    /// Other requests than renewals wait here before their turn, so that a renewal waits for only one of them.
    queue: Mutex<()>,
    /// Requests without an answer so far, including those whose caller has stopped waiting.
    pending_count: AtomicUsize,
    has_timed_out: AtomicBool,
    is_doubted: AtomicBool,
    is_retired: AtomicBool,
    /// How many commits have stopped waiting for a synchronous standby.
    unreplicated_commits: Arc<AtomicUsize>,
}

impl Connection {
    /// Spawns the task that drives the connection. The backend is a placeholder until [`Self::set_backend`]
    /// is called, because it takes a query to identify it.
    pub(crate) fn new(
        (client, connection): Login,
        notifications: Option<mpsc::Sender<Notification>>,
        limits: Arc<Limits>,
        runtime: Handle,
    ) -> Self {
        let unreplicated_commits = Arc::<AtomicUsize>::default();
        Self {
            client,
            task: runtime
                .spawn(drive(connection, notifications, unreplicated_commits.clone()))
                .abort_handle(),
            unreplicated_commits,
            limits,
            runtime,
            backend: Backend {
                pid: 0,
                seen_at: SystemTime::UNIX_EPOCH,
                server_started_at: SystemTime::UNIX_EPOCH,
            },
            is_direct: false,
            prepared: [const { OnceLock::new() }; MAX_PREPARED],
            preparing: std::array::from_fn(|_| Arc::default()),
            turn: Mutex::new(true),
            queue: Mutex::new(()),
            pending_count: AtomicUsize::new(0),
            has_timed_out: AtomicBool::new(false),
            is_doubted: AtomicBool::new(false),
            is_retired: AtomicBool::new(false),
        }
    }

    pub(crate) const fn set_backend(&mut self, backend: Backend, is_direct: bool) {
        self.backend = backend;
        self.is_direct = is_direct;
    }

    pub(crate) const fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) const fn backend(&self) -> Backend {
        self.backend
    }

    pub(crate) const fn is_direct(&self) -> bool {
        self.is_direct
    }

    /// Whether new requests should use this connection.
    pub(crate) fn is_usable(&self) -> bool {
        self.may_answer() && !self.is_late()
    }

    /// Whether the connection is doubted, or has timed out.
    pub(crate) fn is_late(&self) -> bool {
        self.has_timed_out() || self.is_doubted.load(Ordering::Relaxed)
    }

    /// Whether the connection has not failed, although its answers may be late.
    pub(crate) fn may_answer(&self) -> bool {
        !self.client.is_closed() && !self.is_retired.load(Ordering::Relaxed)
    }

    /// Whether a request has timed out since the last successful answer. The backend may be waiting for
    /// something.
    pub(crate) fn has_timed_out(&self) -> bool {
        self.has_timed_out.load(Ordering::Relaxed)
    }

    /// Takes the connection out of use. Requests in progress continue, and it closes when it is dropped.
    pub(crate) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    /// Marks the connection as *doubted*: an answer is late, so it may be dead. The next request opens
    /// another connection, unless this one has answered by then.
    pub(crate) fn doubt(&self) {
        self.is_doubted.store(true, Ordering::Relaxed);
    }

    pub(crate) fn pending_requests(&self) -> usize {
        self.pending_count.load(Ordering::Relaxed)
    }

    /// Runs one statement within the response timeout.
    pub(crate) async fn query(
        self: &Arc<Self>,
        statement: &Statement,
        values: Values<'_>,
    ) -> Result<Vec<Row>, Fault> {
        self.query_or_doubt(statement, values, None).await
    }

    /// Runs one statement, and [doubts](Self::doubt) the connection if that takes longer than `doubt_after`.
    ///
    /// A write fails with an unknown outcome if its commit may not have reached the synchronous standby.
    pub(crate) async fn query_or_doubt(
        self: &Arc<Self>,
        statement: &Statement,
        values: Values<'_>,
        doubt_after: Option<Duration>,
    ) -> Result<Vec<Row>, Fault> {
        let mut guard = PendingGuard::begin(self);
        let unreplicated_before = self.unreplicated_commits.load(Ordering::Acquire);
        let answer = self.send(statement, values, doubt_after).await;
        guard.is_finished = true;

        // The server sends its warning about a missing standby before the affected statement completes, but
        // does not say which statement that is. So every write that was in progress gets an unknown outcome.
        let is_replicated = self.unreplicated_commits.load(Ordering::Acquire) == unreplicated_before;
        if answer.is_ok() && statement.effect != Effect::None && !is_replicated {
            return Err(unreplicated_error().into());
        }
        answer
    }

    /// Runs the first statement, before the connection is shared. The limit of the login covers it.
    pub(crate) async fn query_first(&self, statement: &Statement) -> Result<Vec<Row>, Fault> {
        // If the login is dropped meanwhile, the count makes the connection close without the answer.
        self.pending_count.fetch_add(1, Ordering::Relaxed);
        let rows = self.client.query_typed(&statement.sql, &[]).await;
        self.pending_count.fetch_sub(1, Ordering::Relaxed);
        Ok(rows?)
    }

    /// Sends an empty query, and returns whether it was answered within `limit`. That makes a late connection
    /// usable again.
    pub(crate) async fn ping(&self, limit: Duration) -> bool {
        self.within(limit, self.client.simple_query("")).await.is_ok()
    }

    /// Runs statements without parameters.
    pub(crate) async fn execute(self: &Arc<Self>, sql: &str) -> Result<(), Fault> {
        let mut guard = PendingGuard::begin(self);
        let answer = self.with_timeout(self.client.batch_execute(sql)).await;
        guard.is_finished = true;
        answer
    }

    /// Awaits `request` within the response timeout, and records whether the server still answers.
    async fn with_timeout<T>(&self, request: impl Future<Output = Result<T, Error>>) -> Result<T, Fault> {
        self.within(self.limits.for_caller(self.limits.response()), request).await
    }

    async fn within<T>(
        &self,
        limit: Duration,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Fault> {
        match timeout(limit, self.in_turn(pin!(request))).await {
            Ok(answer) => {
                let answer = answer?;
                self.has_timed_out.store(false, Ordering::Relaxed);
                self.is_doubted.store(false, Ordering::Relaxed);
                Ok(answer)
            }
            Err(_) => {
                self.has_timed_out.store(true, Ordering::Relaxed);
                Err(Fault::Timeout(limit))
            }
        }
    }

    /// Behind a pooler, sends `request` only when all earlier ones are answered.
    async fn in_turn<T>(
        &self,
        request: Pin<&mut impl Future<Output = Result<T, Error>>>,
    ) -> Result<T, Error> {
        if self.is_direct {
            return request.await;
        }
        let _first_in_queue = if is_renewal() { None } else { Some(self.queue.lock().await) };
        let mut is_answered = self.turn.lock().await;
        if !mem::replace(&mut *is_answered, false) {
            // Only the answer to a later query shows the end of one that was dropped or has failed. The server
            // spends the least time on an empty one.
            Box::pin(self.client.simple_query("")).await?;
        }
        let answer = request.await?;
        *is_answered = true;
        Ok(answer)
    }

    /// Sends a statement. On a direct connection, a frequent statement is prepared at its first use.
    async fn send(
        self: &Arc<Self>,
        statement: &Statement,
        values: Values<'_>,
        doubt_after: Option<Duration>,
    ) -> Result<Vec<Row>, Fault> {
        let run_unprepared = async || {
            let typed_values: Vec<_> = values.iter().copied().zip(statement.types.iter().cloned()).collect();
            self.client.query_typed(&statement.sql, &typed_values).await
        };
        let answer = async {
            let index = match statement.prepared_index {
                Some(index) if self.is_direct => index,
                _ => return run_unprepared().await,
            };
            if let Some(prepared) = self.prepared[index].get() {
                return self.client.query(prepared, values).await;
            }

            // The first use runs unprepared, beside the preparation. An extra round trip would not pay off in a
            // short-lived process, which uses most statements only once. Others wait, so that a slow server
            // does not get the text again and again. A renewal has no time for that.
            let is_first_use = self.start_preparing(index, statement);
            let should_wait = !is_first_use || statement.sql.len() > MAX_DOUBLED_SQL;
            if should_wait && !is_renewal() {
                drop(self.preparing[index].lock().await);
            }
            match self.prepared[index].get() {
                Some(prepared) => self.client.query(prepared, values).await,
                None => Box::pin(run_unprepared()).await,
            }
        };
        or_doubt(doubt_after, self.with_timeout(answer), || self.doubt()).await
    }

    /// Prepares a statement in a task, which outlasts a caller that times out. Returns `false` if that is
    /// under way already.
    fn start_preparing(self: &Arc<Self>, index: usize, statement: &Statement) -> bool {
        let Ok(guard) = self.preparing[index].clone().try_lock_owned() else { return false };
        let connection = self.clone();
        let Statement { sql, types, .. } = statement.clone();
        let mut preparation = Box::pin(async move {
            if let Ok(prepared) = connection.client.prepare_typed(&sql, &types).await {
                connection.prepared[index].get_or_init(|| prepared);
            }
            drop(guard);
        });
        // The first poll sends the request, so that it is ahead of the statement, which may wait for a lock.
        if preparation.as_mut().now_or_never().is_none() {
            let limit = self.limits.operation();
            self.runtime.spawn(async move { timeout(limit, preparation).await });
        }
        true
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // The client closes the socket by itself, but only after all answers have arrived. They may never
        // arrive, so the task is aborted if any is outstanding. A late connection may await that to a ping.
        if self.is_late() || self.pending_requests() > 0 {
            self.task.abort();
        }
    }
}

/// Counts a request as pending. If the caller is cancelled, a background task keeps the count until the
/// server answers or the connection times out.
struct PendingGuard {
    connection: Arc<Connection>,
    is_finished: bool,
}

impl PendingGuard {
    fn begin(connection: &Arc<Connection>) -> Self {
        connection.pending_count.fetch_add(1, Ordering::Relaxed);
        Self { connection: connection.clone(), is_finished: false }
    }
}

impl Drop for PendingGuard {
    fn drop(&mut self) {
        if self.is_finished {
            self.connection.pending_count.fetch_sub(1, Ordering::Relaxed);
            return;
        }

        // Requests are answered in order, so the answer to an empty query shows that the abandoned request
        // has ended. Behind a pooler, the next turn sends that query if the request was sent.
        let connection = self.connection.clone();
        self.connection.runtime.spawn(async move {
            let barrier = async {
                if connection.is_direct { connection.client.simple_query("").await.map(drop) } else { Ok(()) }
            };
            connection.with_timeout(barrier).await.ok();
            connection.pending_count.fetch_sub(1, Ordering::Relaxed);
        });
    }
}

/// Drives a connection until it ends, or until a notification finds its channel full or closed.
///
/// Also counts the warnings about unreplicated commits, and logs those with the code [`OPERATOR_WARNING`].
async fn drive(
    mut connection: tokio_postgres::Connection<Socket, Stream>,
    notifications: Option<mpsc::Sender<Notification>>,
    unreplicated_commits: Arc<AtomicUsize>,
) {
    while let Some(message) = poll_fn(|cx| connection.poll_message(cx)).await {
        match message {
            Ok(AsyncMessage::Notification(notification)) => {
                let Some(notifications_tx) = &notifications else { continue };
                let send_result = notifications_tx.try_send(notification);
                if send_result.is_err() {
                    // Ending the connection tells the subscriber that it may have missed a change.
                    return;
                }
            }
            Ok(AsyncMessage::Notice(notice)) if warns_of_no_standby(&notice) => {
                unreplicated_commits.fetch_add(1, Ordering::Release);
            }
            Ok(AsyncMessage::Notice(notice)) if notice.code().code() == OPERATOR_WARNING => {
                tracing::warn!("{}", notice.message());
            }
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(error = %describe_error(&error), "a connection ended");
                return;
            }
        }
    }
}
