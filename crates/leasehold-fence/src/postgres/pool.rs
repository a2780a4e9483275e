//! Borrows connections from the user's pool, and gives each back only after its transaction has ended.

use super::{
    outage::{self, ANSWER_TIMEOUT, BUSY_AFTER, LOGIN_ADVICE, MAX_STATEMENT_WAIT, PROBE_TIMEOUT},
    statements::END_IF_READ_ONLY,
    turns::{Loan, Turns, Unserved, View},
};
use leasehold_core::{BoxFuture, FencedError, internal::error::chain};
use leasehold_postgres_locks::said as describe_error;
use std::{
    error::Error,
    fmt,
    pin::pin,
    sync::Arc,
    task::{Context, Waker},
    time::Duration,
};
use tokio::{runtime::Handle, task::JoinHandle, time::timeout};
use tokio_postgres::Client;

/// How many callers wait in the pool's own queue. Its size is unknown, and it may check each connection first.
const TURNS: usize = 16;

type Get<C> = dyn Fn() -> BoxFuture<'static, Result<C, Box<dyn Error + Send + Sync>>> + Send + Sync;

/// A pool of tokio-postgres whose connections have the type `C`.
pub struct TokioPool<C> {
    get: Arc<Get<C>>,
    client: fn(&mut C) -> &mut Client,
    pub(super) discard: Option<Arc<dyn Fn(C) + Send + Sync>>,
    pub(super) turns: Arc<Turns>,
}

impl<C> Clone for TokioPool<C> {
    fn clone(&self) -> Self {
        Self {
            get: self.get.clone(),
            client: self.client,
            discard: self.discard.clone(),
            turns: self.turns.clone(),
        }
    }
}

impl<C> fmt::Debug for TokioPool<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokioPool").finish_non_exhaustive()
    }
}

impl<C: Send + 'static> TokioPool<C> {
    pub(super) fn new(get: Arc<Get<C>>, client: fn(&mut C) -> &mut Client) -> Self {
        Self { get, client, discard: None, turns: Arc::new(Turns::new(TURNS, View::PoolOnly)) }
    }

    /// Takes a connection after the callers that came earlier.
    pub(super) async fn get(&self) -> Result<Borrowed<C>, FencedError> {
        self.turns.take(|| self.get_out_of_turn()).await
    }

    pub(super) async fn get_out_of_turn(&self) -> Result<Borrowed<C>, Unserved> {
        let result = timeout(ANSWER_TIMEOUT, (self.get)()).await;
        let result = result.map_err(|_| Unserved::Late(outage::no_connection()))?;
        let connection = result.map_err(|error| self.on_pool_error(error))?;
        self.turns.on_served();
        Ok(Borrowed { pool: self.clone(), connection: Some(connection), _loan: self.turns.lend() })
    }

    fn on_pool_error(&self, error: Box<dyn Error + Send + Sync>) -> Unserved {
        let cause = chain(&*error).find_map(|cause| cause.downcast_ref::<tokio_postgres::Error>());
        let Some(cause) = cause else { return Unserved::Late(FencedError::unknown(error)) };
        self.turns.set_answering(false);
        Unserved::Failed(if outage::is_outage(cause) {
            FencedError::unknown(describe_error(cause))
        } else {
            FencedError::explained(describe_error(cause) + LOGIN_ADVICE, error)
        })
    }

    /// A pool without a free connection says nothing about the server, so the last contact then counts.
    pub(super) async fn check(&self, sql: &str) -> Result<(), FencedError> {
        let mut get = pin!(self.get_out_of_turn());
        let connection = match timeout(BUSY_AFTER, &mut get).await {
            Ok(Ok(connection)) => connection,
            _ if self.turns.may_be_busy() => return Ok(()),
            Ok(Err(error)) => return Err(error.into()),
            Err(_) => get.await?,
        };
        connection.quick_step(sql, PROBE_TIMEOUT).await.map(Borrowed::give_back)
    }

    /// Keeps a connection from the pool's other users until it has answered all that was sent. Returns whether it has.
    async fn drain(self, mut connection: C) -> bool {
        // The probes learn of a silent connection long before it is given up.
        for limit in [PROBE_TIMEOUT, MAX_STATEMENT_WAIT - PROBE_TIMEOUT] {
            if let Ok(result) = timeout(limit, (self.client)(&mut connection).batch_execute("")).await {
                if result.is_ok() {
                    self.turns.set_answering(true);
                }
                return result.is_ok();
            }
            self.turns.set_answering(false);
        }
        if let Some(discard) = &self.discard {
            discard(connection);
        } else {
            let _ = (self.client)(&mut connection).batch_execute("").await;
        }
        false
    }
}

/// A connection that may be in a transaction. Dropping it rolls that back.
pub(super) struct Borrowed<C: Send + 'static> {
    pool: TokioPool<C>,
    /// Always `Some` until this is consumed.
    connection: Option<C>,
    _loan: Loan,
}

impl<C: Send + 'static> Borrowed<C> {
    pub(super) const fn connection(&self) -> &C {
        self.connection.as_ref().expect("the connection is there until it is given back")
    }

    pub(super) fn client(&mut self) -> &mut Client {
        (self.pool.client)(self.connection.as_mut().expect("the connection is there until it is given back"))
    }

    /// Runs a whole transaction that may be repeated.
    pub(super) async fn run(self, sql: &str) -> Result<(), FencedError> {
        self.step(sql, ANSWER_TIMEOUT).await.map(Self::give_back)
    }

    /// Like [`Self::step`], for statements that a server answers at once. Until it has, a pool without a free
    /// connection is no excuse for the probes.
    pub(super) async fn quick_step(self, sql: &str, limit: Duration) -> Result<Self, FencedError> {
        self.pool.turns.set_answering(false);
        self.step(sql, limit).await
    }

    /// Sends statements that may be repeated.
    async fn step(mut self, sql: &str, limit: Duration) -> Result<Self, FencedError> {
        let result = timeout(limit, self.client().batch_execute(sql)).await;
        self.on_step(result, limit, outage::step_failed).await?;
        Ok(self)
    }

    /// The next attempt should not get the same connection if it is silent, or cannot write.
    pub(super) async fn on_step<T>(
        &mut self,
        result: Result<Result<T, tokio_postgres::Error>, tokio::time::error::Elapsed>,
        limit: Duration,
        convert: impl FnOnce(tokio_postgres::Error) -> FencedError,
    ) -> Result<T, FencedError> {
        let error = match result {
            Ok(Ok(answer)) => {
                self.pool.turns.set_answering(true);
                return Ok(answer);
            }
            Ok(Err(error)) if outage::is_conflict(error.code()) => {
                self.pool.turns.set_answering(true);
                return Err(convert(error));
            }
            Ok(Err(error)) => {
                if outage::is_read_only(outage::code(&error).as_ref()) {
                    let _ = timeout(limit, self.client().batch_execute(END_IF_READ_ONLY)).await;
                }
                convert(error)
            }
            Err(_) => outage::no_answer(limit),
        };
        if error.is_unknown() {
            self.pool.turns.set_answering(false);
            if let Some(discard) = &self.pool.discard
                && let Some(mut connection) = self.connection.take()
            {
                queue_rollback((self.pool.client)(&mut connection));
                discard(connection);
            }
        }
        Err(error)
    }

    /// Call this only after the transaction has ended.
    pub(super) fn give_back(mut self) {
        self.connection = None;
    }

    /// Rolls back as a drop does, and returns whether the server answers within [`MAX_STATEMENT_WAIT`].
    pub(super) async fn roll_back(mut self) -> bool {
        let Some(drain) = self.start_rollback() else { return false };
        drop(self);
        matches!(timeout(MAX_STATEMENT_WAIT, drain).await, Ok(Ok(true)))
    }

    fn start_rollback(&mut self) -> Option<JoinHandle<bool>> {
        let mut connection = self.connection.take()?;
        queue_rollback((self.pool.client)(&mut connection));
        Some(Handle::try_current().ok()?.spawn(self.pool.clone().drain(connection)))
    }
}

impl<C: Send + 'static> Drop for Borrowed<C> {
    fn drop(&mut self) {
        self.start_rollback();
    }
}

/// The first poll queues the statement, so it precedes those of the connection's next user.
fn queue_rollback(client: &Client) {
    let _ = pin!(client.batch_execute("ROLLBACK")).poll(&mut Context::from_waker(Waker::noop()));
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::{
        sync::Semaphore,
        task::JoinSet,
        time::{Instant, sleep},
    };

    #[tokio::test(start_paused = true)]
    async fn all_callers_get_their_share_of_an_overloaded_pool() {
        let places = Arc::new(Semaphore::new(2));
        let pool = TokioPool::new(
            Arc::new(move || {
                let place = places.clone().acquire_owned();
                Box::pin(async { place.await.map_err(Into::into) })
            }),
            |_| unreachable!("no statement is sent"),
        );
        let end = Instant::now() + Duration::from_secs(330);
        let mut callers = JoinSet::new();
        for _ in 0..64 {
            let pool = pool.clone();
            callers.spawn(async move {
                let mut served = 0;
                while Instant::now() < end {
                    let Ok(connection) = pool.get().await else { continue };
                    sleep(Duration::from_secs(1)).await;
                    connection.give_back();
                    served += 1;
                }
                served
            });
        }
        let served = callers.join_all().await;
        assert!(served.iter().all(|count| (11..=12).contains(count)), "{served:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn connects_that_hang_are_not_taken_for_a_busy_pool_for_ever() {
        let pool = TokioPool::<Client>::new(Arc::new(|| Box::pin(std::future::pending())), |client| client);
        pool.turns.set_answering(true);
        pool.turns.on_served();
        pool.check("").await.unwrap();
        sleep(MAX_STATEMENT_WAIT).await;
        assert!(pool.check("").await.unwrap_err().is_unknown());
    }
}
