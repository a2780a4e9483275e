//! SQLite as a resource that a term opens.
//!
//! A transaction has the file's write lock from its check of the mark to the end of its commit. So whoever
//! gets that lock next sees the outcome of all earlier ones.

use super::{
    marks::{map_commit_error, map_sqlite_error, raise},
    time_limit::TimeLimit,
    work::{self, ENDED_MESSAGE},
};
use leasehold_core::{
    FencedError, Writer,
    internal::{feed::topic::DatabaseId, sync::lock},
    resource::{Access, Request, Resource},
};
use rusqlite::{Connection, ErrorCode, MAIN_DB};
use std::{fmt::Display, ops::Deref, sync::Arc, thread, time::Duration};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    task::spawn_blocking,
    time::{Instant, sleep_until},
};

/// SQLite's own handler polls only each 100 ms, and so misses the gaps between a busy process's transactions.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The polls of one attempt. The thread cannot be cancelled meanwhile.
const MAX_LOCK_POLLS: i32 = 5_000;
/// Callers fail if the connection has not changed hands for this long. Its holder may be one of them.
const STUCK_AFTER: Duration = Duration::from_mins(1);

/// A SQLite database that terms open with `Term::open`, which returns an [`Opened`].
///
/// SQLite has one writer at a time. So clones share one connection, and their transactions take turns in the
/// order of their arrival. Other connections and processes may use the same file.
///
/// See the [crate's documentation](crate#examples) for an example.
#[derive(Debug, Clone)]
pub struct Database {
    pub(super) connection: Arc<Mutex<Connection>>,
    /// The path of the file, which is empty for a database in memory. `None` if it is not UTF-8.
    pub(super) path: Option<Arc<str>>,
    /// When the connection last changed hands.
    served_at: Arc<std::sync::Mutex<Instant>>,
    pub(super) id: DatabaseId,
}

/// A database that one term has opened, and that former terms can no longer change. Clones are cheap.
#[derive(Debug, Clone)]
pub struct Opened {
    database: Database,
    access: Access,
}

/// A fenced transaction, which dereferences to its [`Connection`]. Dropping it rolls it back.
///
/// Its statements run on the calling thread. For long ones, move it into `Term::spawn_blocking` and back.
///
/// All other writers of the file wait until it ends, even after its term. So keep it short, and end it before
/// you begin another.
///
/// Do not send `COMMIT` or `ROLLBACK` yourself, and do not go on after an error with which SQLite rolls back,
/// such as a full disk. Later statements would not be fenced.
#[derive(Debug)]
#[must_use = "dropping it rolls it back"]
pub struct Transaction {
    lock: WriteLock,
    request: Request,
}

/// The connection while it is in a transaction, which a drop rolls back.
#[derive(Debug)]
struct WriteLock(OwnedMutexGuard<Connection>, Option<TimeLimit>);

impl Database {
    /// Uses your connection, with its pragmas and functions. Its busy handler is replaced, and a consumer also
    /// removes its progress handler.
    ///
    /// If other connections read the file, set `journal_mode` to `WAL`. Otherwise a commit waits for them,
    /// and fails after about 5 s.
    #[must_use]
    pub fn new(connection: Connection) -> Self {
        Self {
            path: connection.path().map(Arc::from),
            connection: Arc::new(Mutex::new(connection)),
            served_at: Arc::new(Instant::now().into()),
            id: DatabaseId::default(),
        }
    }

    /// Makes one attempt to begin a transaction in which all tokens are accepted.
    async fn lock(&self, access: &Access, begin: &'static str) -> Result<WriteLock, FencedError> {
        let result = async {
            let connection = self.take_connection(access.mark()).await?;
            let access = access.clone();
            let acquire = spawn_blocking(move || WriteLock::acquire(connection, &access, begin));
            acquire.await.map_err(FencedError::failed)?
        };
        access.own_step(result.await)
    }

    pub(super) async fn take_connection(
        &self,
        user: &(dyn Display + Sync),
    ) -> Result<OwnedMutexGuard<Connection>, FencedError> {
        let stuck = async {
            let mut since = Instant::now();
            while since.elapsed() < STUCK_AFTER {
                sleep_until(since + STUCK_AFTER).await;
                since = since.max(*lock(&self.served_at));
            }
        };
        tokio::select! {
            biased;
            connection = self.connection.clone().lock_owned() => {
                *lock(&self.served_at) = Instant::now();
                Ok(connection)
            }
            () = stuck => Err(FencedError::failed(format!(
                "another transaction has kept the SQLite connection of {user} for a minute: commit or drop each \
                 one before you begin the next"
            ))),
        }
    }

    async fn raise_marks(&self, access: &Access) -> Result<(), FencedError> {
        // Without WAL, this also waits for readers, which would otherwise make the commit fail.
        self.lock(access, "BEGIN EXCLUSIVE").await?.commit().await
    }
}

impl Resource for Database {
    type Handle = Opened;

    async fn open(&self, access: Access) -> Result<Opened, FencedError> {
        self.raise_marks(&access).await?;
        Ok(Opened { database: self.clone(), access })
    }

    async fn settle(&self, access: &Access, _request: u64) -> Result<(), FencedError> {
        self.raise_marks(access).await
    }

    /// All processes that share a file reach it alike, but SQLite opens it read-only for one that may not write.
    async fn probe(&self) -> Result<(), FencedError> {
        match self.connection.try_lock() {
            Ok(connection) if connection.is_readonly(MAIN_DB).unwrap_or(false) => Err(FencedError::unknown(
                "the SQLite file is open read-only: check its permissions, and restart",
            )),
            _ => Ok(()),
        }
    }
}

impl Opened {
    /// Waits for the write lock without blocking the thread, and begins a transaction. Use one for reads too:
    /// it sees the outcome of each earlier commit, even of one that was dropped.
    ///
    /// # Errors
    /// `Lost` if the term is over, and `Stale`, which ends it. `Failed` if the file cannot be written, if
    /// one transaction keeps the connection for a minute, or if the wait reaches [its limit](Access::request).
    pub async fn begin(&self) -> Result<Transaction, FencedError> {
        let request = self.access.request().await?;
        let lock = self.access.retry(|| self.database.lock(&self.access, "BEGIN IMMEDIATE")).await?;
        Ok(Transaction { lock, request })
    }
}

impl Transaction {
    /// Commits without blocking the thread, as durably as the connection's `synchronous` setting allows.
    ///
    /// # Errors
    /// `Unknown` after an I/O error, if the term ends meanwhile, or if a statement has ended the transaction.
    /// After all other errors, the transaction was rolled back.
    pub async fn commit(mut self) -> Result<(), FencedError> {
        self.lock.lift_time_limit()?;
        self.lock.check_open()?;
        self.request.send(self.lock.commit()).await
    }

    /// Rolls back without blocking the thread.
    ///
    /// # Errors
    /// `Unknown` if a statement has already ended the transaction, and `Failed` after an error of SQLite.
    pub async fn rollback(mut self) -> Result<(), FencedError> {
        self.lock.lift_time_limit()?;
        self.lock.check_open()?;
        self.lock.end("ROLLBACK").await?.map_err(map_sqlite_error)
    }

    /// Interrupts all statements once `limit` has passed. The transaction then cannot commit.
    pub(super) fn with_time_limit(mut self, limit: Duration) -> Result<Self, FencedError> {
        self.lock.1 = Some(TimeLimit::set(&mut self.lock.0, limit)?);
        Ok(self)
    }
}

impl Deref for Transaction {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.lock.0
    }
}

impl WriteLock {
    /// Blocks the thread. The error is `Unknown` if another connection keeps the lock.
    fn acquire(
        connection: OwnedMutexGuard<Connection>,
        access: &Access,
        begin: &str,
    ) -> Result<Self, FencedError> {
        let mut lock = Self(connection, None);
        lock.0.busy_handler(Some(wait_for_lock)).map_err(map_sqlite_error)?;
        lock.0.execute_batch(begin).map_err(|error| match error.sqlite_error_code() {
            Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => FencedError::unknown(
                "another connection keeps the SQLite file locked; `fuser` names the processes that use it",
            ),
            _ => map_sqlite_error(error),
        })?;
        // The term may have ended during the wait.
        access.present()?;
        for (mark, fence) in access.tokens() {
            raise(&lock.0, mark, *fence)?;
        }
        work::set_savepoint(&lock.0).map_err(map_sqlite_error)?;
        Ok(lock)
    }

    fn lift_time_limit(&mut self) -> Result<(), FencedError> {
        self.1.take().map_or(Ok(()), |limit| limit.lift(&mut self.0))
    }

    fn check_open(&self) -> Result<(), FencedError> {
        if work::release_savepoint(&self.0) { Ok(()) } else { Err(FencedError::unknown(ENDED_MESSAGE)) }
    }

    async fn commit(self) -> Result<(), FencedError> {
        self.end("COMMIT").await?.map_err(map_commit_error)
    }

    /// The thread owns the lock, so the next transaction waits for it even if this future is dropped.
    async fn end(self, statement: &'static str) -> Result<rusqlite::Result<()>, FencedError> {
        spawn_blocking(move || self.0.execute_batch(statement)).await.map_err(FencedError::unknown)
    }
}

impl Drop for WriteLock {
    fn drop(&mut self) {
        let _ = self.lift_time_limit();
        if !self.0.is_autocommit() {
            // If this fails, the next `BEGIN` fails too, and rolls back again.
            let _ = self.0.execute_batch("ROLLBACK");
        }
    }
}

/// The busy handler. Returns whether SQLite should try again.
pub(super) fn wait_for_lock(polls: i32) -> bool {
    thread::sleep(LOCK_POLL_INTERVAL);
    polls < MAX_LOCK_POLLS
}
