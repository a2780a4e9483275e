//! Requests that wait until replicas have their write. Each needs a connection of its own, because `WAIT`
//! blocks all later requests on its connection.
//!
//! If the server accepts no further connection, the requests take turns on those that are open. If the pool has
//! none, a short wait uses the shared connection.
//!
//! The wait is short if `wait_timeout` would not hold up a renewal: it must be within the time after which a
//! renewal tries another connection, normally an eighth of the shortest ttl, and within half of the response
//! timeout. So the default of 100 ms needs a ttl of at least 0.8 s.
//!
//! If too few replicas confirm a new lease, the driver undoes it, and the acquire is refused. Only the
//! fencing token is used up: the handoff state, the record of the previous term and the rest of a successor's
//! reservation are kept for the next candidate. If another change came in between, such as a forced release,
//! that change stands. If the lease cannot be undone, for example because the connection broke, the outcome
//! is unknown. Watchers are notified of a new lease only once it counts, but a direct read shows it earlier.

use super::{Client, Connection, RetryHistory};
use crate::{config::Wait, error::is_connection_lost, script::Request};
use leasehold_core::{StoreErrorKind, driver::DriverError, internal::sync::lock};
use leasehold_net::Dialer;
use redis::{RedisError, Value};
use std::sync::Mutex;
use tokio::sync::{self, Semaphore, oneshot, watch};

/// The largest number of connections in the pool. Further requests wait for a free one.
const MAX_CONNECTIONS: usize = 16;

/// The pool of connections on which `WAIT` is sent.
pub(super) struct WaitPool {
    permits: Semaphore,
    // A std mutex, because it is never held across an await.
    pub(super) idle: Mutex<Vec<Connection>>,
    /// How many connections of the pool are in use.
    lent_count: watch::Sender<usize>,
    /// Held by the one request that may block the shared connection.
    shared_turn: sync::Mutex<()>,
}

impl Default for WaitPool {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(MAX_CONNECTIONS),
            idle: Mutex::default(),
            lent_count: watch::Sender::new(0),
            shared_turn: sync::Mutex::default(),
        }
    }
}

impl WaitPool {
    fn lend(&self, connection: Connection) -> Loan<'_> {
        self.lent_count.send_modify(|count| *count += 1);
        Loan { connection, lender: Lender::Pool(self) }
    }

    fn lend_idle(&self) -> Option<Loan<'_>> {
        let mut idle = lock(&self.idle);
        // The lock is kept, so that the connection is always either idle or counted.
        idle.pop().map(|connection| self.lend(connection))
    }

    /// Waits for one of the open connections. Returns `None` if none is left.
    async fn lend_when_free(&self) -> Option<Loan<'_>> {
        let mut lent_count_rx = self.lent_count.subscribe();
        loop {
            let was_any_lent = *lent_count_rx.borrow_and_update() > 0;
            let loan = self.lend_idle();
            if loan.is_some() || (!was_any_lent && !lent_count_rx.has_changed().ok()?) {
                return loan;
            }
            lent_count_rx.changed().await.ok()?;
        }
    }
}

/// A connection that one request may block. Unless it is [given back](Self::give_back), it leaves the pool,
/// because its `WAIT` may still be running.
struct Loan<'a> {
    connection: Connection,
    lender: Lender<'a>,
}

enum Lender<'a> {
    Pool(&'a WaitPool),
    Shared { _turn: sync::MutexGuard<'a, ()> },
}

impl Loan<'_> {
    fn give_back(self) {
        if let Lender::Pool(pool) = self.lender {
            lock(&pool.idle).push(self.connection.clone());
        }
    }
}

impl Drop for Loan<'_> {
    fn drop(&mut self) {
        if let Lender::Pool(pool) = self.lender {
            pool.lent_count.send_modify(|count| *count -= 1);
        }
    }
}

/// The answer to a request that waited for replicas.
pub(crate) struct ReplicatedAnswer {
    pub(crate) value: Value,
    /// Whether an earlier try of the request may have been carried out too.
    pub(crate) is_repeated: bool,
    /// How many replicas have the write, or why this is unknown.
    pub(crate) replicas: Result<u32, RedisError>,
}

impl Client {
    /// Sends a request followed by `WAIT`, which blocks until `wait.replicas` replicas have the write or
    /// `wait.timeout` has passed. Retries as [`execute`](Self::execute) does, but never batches.
    pub(crate) async fn execute_then_wait(
        &self,
        request: &Request,
        wait: Wait,
    ) -> Result<ReplicatedAnswer, DriverError> {
        // If the server is unreachable, report that at once, without waiting for a free connection.
        self.connection().await?;
        // The semaphore is never closed.
        let _permit = self.inner.replicas.permits.acquire().await.ok();

        let mut history = RetryHistory::default();
        loop {
            let result = Box::pin(self.borrow_connection(wait)).await;
            let mut loan = result.map_err(|error| error.with_unknown(history.may_have_run))?;
            let connection = loan.connection.clone();
            let pending = loan.connection.execute_then_wait(request, wait);
            let answer = self.unless_sentinels_replace(connection.sentinel_host(), pending).await;
            if answer.as_ref().is_err_and(is_connection_lost) {
                // If one connection has ended, the idle ones have probably ended too.
                lock(&self.inner.replicas.idle).clear();
                drop(loan);
            } else {
                loan.give_back();
            }

            if let Some(((value, replicas), _)) =
                self.resolve_answer(request, &connection, answer, &mut history).await?
            {
                return Ok(ReplicatedAnswer { value, is_repeated: history.may_have_run, replicas });
            }
        }
    }

    /// Opens a connection whose response timeout allows for the time that `WAIT` may block.
    async fn open_wait_connection(&self, wait: Wait) -> Result<Connection, DriverError> {
        let response_timeout = self.config().limits.response() + wait.timeout;
        if self.has_sentinels() {
            return self.connect_via_sentinels(response_timeout).await;
        }
        self.verify_connection(self.inner.servers.connect(response_timeout, &Dialer::default()).await?).await
    }

    /// Takes an idle connection from the pool, or opens a new one. If that fails, waits for an open one.
    async fn borrow_connection(&self, wait: Wait) -> Result<Loan<'_>, DriverError> {
        let pool = &self.inner.replicas;
        if let Some(loan) = pool.lend_idle() {
            return Ok(loan);
        }
        // If the shared connection cannot be opened, another one cannot either.
        self.connection().await?;
        let error = match self.add_connection(wait).await {
            Ok(connection) => return Ok(pool.lend(connection)),
            Err(error) => error,
        };

        // The server may be gone. Then this ends the shared connection too, and later requests go through its
        // reconnection and backoff.
        // In a Cluster, a ping would go to all nodes, of which one may be down.
        if !self.is_cluster() && self.execute(&mut redis::cmd("PING")).await.is_err() {
            return Err(error);
        }
        if let Some(loan) = pool.lend_when_free().await {
            return Ok(loan);
        }

        // A longer wait would hold up the renewals on the shared connection.
        let limits = &self.config().limits;
        if wait.timeout > limits.renewal_patience().min(limits.response() / 2) {
            return Err(error);
        }
        let turn = pool.shared_turn.lock().await;
        let (mut connection, _) = self.connection().await?;
        connection.apply_limits(limits);
        Ok(Loan { connection, lender: Lender::Shared { _turn: turn } })
    }

    /// Opens a further connection. If the caller stops waiting, the connection is kept for the next one.
    async fn add_connection(&self, wait: Wait) -> Result<Connection, DriverError> {
        let (result_tx, result_rx) = oneshot::channel();
        let client = self.clone();
        self.spawn(async move {
            if let Err(Ok(connection)) = result_tx.send(client.open_wait_connection(wait).await) {
                lock(&client.inner.replicas.idle).push(connection);
            }
        });
        // The sender is dropped if the task is aborted, because the client or its runtime has shut down.
        result_rx.await.unwrap_or_else(|_| Err(StoreErrorKind::Unreachable.into()))
    }
}
