//! Work under a lock that a PostgreSQL session holds.
//!
//! Take the lock with [`WantedLock`], and run work under it with [`hold`], which has an example. The work is
//! dropped if the session ends, and the lock is released only after the work has ended.
//!
//! A lease in a store is usually the better choice. However, a session lock needs no ttl and no table, and
//! another process can acquire it within milliseconds of a crash. See
//! [`docs/choosing.md`](https://docs.rs/crate/leasehold/latest/source/docs/choosing.md).
//!
//! # Pools
//! A session lock of this module has its own connection, outside of any pool. Do not call `pg_advisory_lock`
//! on a pooled connection instead. If the borrower returns the connection without unlocking, after an error
//! or a dropped future, the lock stays on the idle session. Nobody else can take it until the pool lends that
//! session again, and then the next borrower is granted the lock too, even if the first still relies on it. A
//! pooler in transaction mode can also send the lock and the unlock to different sessions.
//!
//! These pools pass a forgotten lock on to the next borrower, and free it only when they close the
//! connection:
//!
//! * deadpool-postgres 0.14 with `Fast`, its default, or `Verified`; bb8-postgres 0.9; and sqlx 0.9.
//! * PgBouncer 1.18 in transaction or statement mode.
//!
//! These do not pass it on:
//!
//! * deadpool-postgres with `Clean`, or with a `Custom` query that calls `pg_advisory_unlock_all()`. But it
//!   frees the lock only when it lends the connection again, which may be never.
//! * sqlx with a dropped `PgAdvisoryLockGuard`, or with `pg_advisory_unlock_all()` in `after_release`. It
//!   frees the lock when the connection is returned.
//! * PgBouncer in session mode, with the default `server_reset_query`. It frees the lock when its client
//!   leaves.
//!
//! To check a pool, take a lock on its only connection, return the connection, and read `pg_locks` from
//! another one. If you must take session locks on your own pool, free them in a hook when the connection is
//! returned, or detach the connection and close it. For work that fits into one transaction, use
//! `leasehold::postgres_locks::exclusive`, whose lock ends with the transaction.

mod holder;

pub use leasehold_postgres::Config;
pub use leasehold_postgres_locks::{
    Key, MAX_SILENCE, MIN_SILENCE, NotLocked, SessionLock, SessionLost, WantedLock,
};

use crate::{
    locks::holding::renewer::{KillOnDrop, WorkerCell},
    term::{
        ClaimState, Term, WorkState, panic_text,
        worker::{ResultSlot, TaskFactory, WorkResult, once},
    },
};
use futures_util::FutureExt;
use holder::{LockHolder, LockHolderArgs, LockHolderMsg, Report};
use leasehold_core::{AttemptId, BootClock, Claim, Clock, Fence, GrantWriter, LeaseName, ReplicaId, causes};
use ractor::{Actor, ActorRef};
use std::{
    error::Error,
    panic::AssertUnwindSafe,
    sync::{Arc, OnceLock},
};
use tokio::{runtime::Handle, sync::oneshot};

/// The result of work that has returned under a session lock.
#[derive(Debug)]
#[non_exhaustive]
#[must_use = "it says whether the lock was held to the end of the work"]
pub struct Locked<T> {
    /// What the work returned.
    pub output: T,
    /// The fencing token under which the work ran.
    pub fence: Fence,
    /// Set if the lock was lost before the work returned, or if the server did not confirm at the release
    /// that it was still held. Then another process may have held the lock during the last steps of the work.
    pub lost: Option<SessionLost>,
}

/// Work under a session lock did not succeed. The connection of the lock is closed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum SessionHoldError {
    /// The lock was lost, and the work was dropped before its end.
    #[error("{0}; the work was stopped before its end")]
    Lost(SessionLost),
    /// The work returned an error. The lock was released after that.
    #[error("the work under a session lock failed{}", causes("", &**.0))]
    Failed(Arc<dyn Error + Send + Sync>),
    /// The work panicked, or a task or an actor that it started has failed. The lock was released after that.
    #[error("the work under a session lock panicked: {0}")]
    Panicked(Arc<str>),
    /// The holder of the lock was stopped, or its runtime is shutting down. The work was dropped before its
    /// end.
    #[error("the work under a session lock was stopped before its end")]
    Stopped,
}

leasehold_core::debug_as_message!(SessionHoldError);

impl SessionHoldError {
    /// Returns whether the work may have run, at least in part. This is always `true`, because the lock was
    /// held.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        true
    }
}

/// Runs `work` while `lock` is held. Releases the lock after the work has ended, by closing its connection.
///
/// # Examples
/// ```no_run
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use leasehold::BoxError;
/// use leasehold::session_lock::{self, Config, WantedLock};
///
/// let config = Config::parse("postgres://app@db.example/app?sslmode=verify-full")?;
/// let lock = WantedLock::new("nightly-import").open(&config).await?;
/// let import = session_lock::hold(lock, |term| async move {
///     println!("importing with the fencing token {}", term.fence());
///     Ok::<_, BoxError>(42)
/// })
/// .await?;
///
/// assert_eq!(import.output, 42);
/// if let Some(lost) = import.lost {
///     eprintln!("another import may have overlapped with this one: {lost}");
/// }
/// # Ok(())
/// # }
/// ```
///
/// # Guarantees
/// * If the lock is lost, the work is dropped at its next `.await`. The lock counts as lost when its
///   connection ends, when a [liveness check](SessionLock::prove) fails or does not arrive in time, or when
///   the actor that holds the lock ends for any other reason.
/// * [`Term::check`] fails once the lock can no longer be assumed to be held, as for a lease. [`Term::fence`]
///   is [`SessionLock::fence`]: send it with each write.
/// * The lock is released only after the work has ended, with everything that it gave to [`Term::spawn`].
///   Work that blocks its thread keeps the lock.
/// * If you drop the future, the work is dropped, and then the lock is released in the background.
///
/// # Errors
/// [`SessionHoldError`] if the lock was lost, if the work panicked or returned an error, or if the holder was
/// stopped.
#[expect(clippy::manual_async_fn, reason = "the signature must guarantee a `Send` future")]
pub fn hold<R, F, Fut>(
    lock: SessionLock,
    work: F,
) -> impl Future<Output = Result<Locked<R::Output>, SessionHoldError>> + Send
where
    R: WorkResult<Output: Send + 'static>,
    F: FnOnce(Term) -> Fut + Send + 'static,
    Fut: Future<Output = R> + Send + 'static,
{
    async move {
        let fence = lock.fence();
        let worker_runtime = Handle::current();
        let term = new_term(&lock, &worker_runtime);

        // The closure is called inside `catch_unwind`, because it may panic before it returns a future.
        let guarded_work = |term| {
            let future = AssertUnwindSafe(async move { work(term).await.into_result() }).catch_unwind();
            future.map(|result| {
                result.unwrap_or_else(|panic| Err(WorkPanic(panic_text("the work", &*panic)).into()))
            })
        };

        let result_slot = ResultSlot::new();
        let (report_tx, report_rx) = oneshot::channel();
        let factory = Box::new(TaskFactory::new(once(guarded_work, &result_slot)));
        let worker_cell = Arc::<WorkerCell>::default();
        let holder = LockHolder::new(KillOnDrop::new(worker_cell, term.clone()));
        let child_failure = Arc::<OnceLock<Arc<str>>>::default();
        let args = LockHolderArgs {
            lock,
            term,
            factory,
            worker_runtime,
            report: report_tx,
            child_failure: child_failure.clone(),
        };
        let (holder_ref, _) =
            Actor::spawn(None, holder, args).await.map_err(|_| SessionHoldError::Stopped)?;
        let _stop_on_drop = StopOnDrop(holder_ref);

        // The report arrives after the work has ended and the lock has been released.
        let Report { lost } = report_rx.await.map_err(|_| SessionHoldError::Stopped)?;
        if let Some(message) = child_failure.get() {
            return Err(SessionHoldError::Panicked(message.clone()));
        }
        match (result_slot.take(), lost) {
            (Some(Ok(output)), lost) => Ok(Locked { output, fence, lost }),
            (Some(Err(error)), _) => Err(match error.downcast_ref::<WorkPanic>() {
                Some(WorkPanic(message)) => SessionHoldError::Panicked(message.clone()),
                None => SessionHoldError::Failed(error),
            }),
            // Without a result, the work was dropped before it returned.
            (None, Some(lost)) => Err(SessionHoldError::Lost(lost)),
            (None, None) => Err(SessionHoldError::Stopped),
        }
    }
}

/// Creates the [`Term`] through which the work checks the lock. No store has issued a claim for a session
/// lock, so one is made up from the lock's name and fencing token.
fn new_term(lock: &SessionLock, runtime: &Handle) -> Term {
    let clock = Arc::new(BootClock);
    let claim = Claim {
        name: lease_name(lock),
        replica: ReplicaId::generate(),
        attempt: AttemptId::random(),
        fence: lock.fence(),
    };
    let grant = GrantWriter::new(claim, lock.trusted_until(), clock.clone());
    let claim_state = ClaimState::new(grant, clock.now(), Arc::default());
    Term::new(claim_state, Arc::new(WorkState::new(clock, runtime.clone(), None)))
}

/// Returns the name for the term: the lock's name if that is a valid lease name, and otherwise its number.
fn lease_name(lock: &SessionLock) -> LeaseName {
    let key = lock.key();
    let valid_name = key.name().and_then(|name| LeaseName::new(name).ok());
    #[allow(clippy::expect_used, reason = "the number of a key is a valid lease name")]
    valid_name.unwrap_or_else(|| LeaseName::new(key.number()).expect("a short name"))
}

/// Carries a panic message through the work's error type, so that [`hold`] can tell a panic from an error.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct WorkPanic(Arc<str>);

/// Ends the holder when the caller drops its future.
struct StopOnDrop(ActorRef<LockHolderMsg>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.stop(None);
    }
}
