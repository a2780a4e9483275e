//! Keeps the connections of dropped transactions from harming the pool.
//!
//! sqlx returns a dropped connection in a task, which waits for it without a limit. So a silent connection
//! would occupy its place for good. And sqlx does not roll back a `BEGIN` whose future was dropped.

use crate::postgres::outage::MAX_STATEMENT_WAIT;
use leasehold_core::BoxFuture;
use sqlx::PgTransaction;
use std::sync::LazyLock;
use tokio::{
    runtime::{Builder, Handle},
    time::timeout,
};

/// A runtime that drops each new task at once.
static STOPPED_RUNTIME: LazyLock<Handle> = LazyLock::new(|| {
    let runtime =
        Builder::new_current_thread().build().expect("a runtime without drivers needs no resources");
    let handle = runtime.handle().clone();
    runtime.shutdown_background();
    handle
});

/// A future that owns a connection of the pool. Dropping it unfinished closes that connection.
pub(super) struct CloseOnDrop<T>(Option<BoxFuture<'static, T>>);

impl<T> CloseOnDrop<T> {
    pub(super) fn new(future: impl Future<Output = T> + Send + 'static) -> Self {
        Self(Some(Box::pin(future)))
    }

    pub(super) async fn wait(&mut self) -> T {
        let output = self.0.as_mut().expect("the future has not finished").await;
        self.0 = None;
        output
    }
}

impl<T> Drop for CloseOnDrop<T> {
    fn drop(&mut self) {
        // A transaction of sqlx has no method to close its connection. But if the task that returns the
        // connection is dropped, sqlx closes the socket, and frees the place in the pool.
        if let Some(future) = self.0.take() {
            let _context = STOPPED_RUNTIME.enter();
            drop(future);
        }
    }
}

/// Owns a transaction until it has ended. If this is dropped, a task ends the transaction, or closes its
/// connection after [`MAX_STATEMENT_WAIT`].
pub(super) struct TransactionGuard {
    /// `Some` until the commit or the rollback begins.
    open: Option<PgTransaction<'static>>,
    /// The commit or the rollback, while it runs.
    ending: Option<CloseOnDrop<sqlx::Result<()>>>,
}

impl TransactionGuard {
    pub(super) const fn new(tx: PgTransaction<'static>) -> Self {
        Self { open: Some(tx), ending: None }
    }

    pub(super) const fn get(&self) -> &PgTransaction<'static> {
        self.open.as_ref().expect("the transaction is open")
    }

    pub(super) const fn get_mut(&mut self) -> &mut PgTransaction<'static> {
        self.open.as_mut().expect("the transaction is open")
    }

    pub(super) async fn end<F>(mut self, end: fn(PgTransaction<'static>) -> F) -> sqlx::Result<()>
    where
        F: Future<Output = sqlx::Result<()>> + Send + 'static,
    {
        let tx = self.open.take().expect("the transaction is open");
        let result = self.ending.insert(CloseOnDrop::new(end(tx))).wait().await;
        self.ending = None;
        result
    }
}

impl Drop for TransactionGuard {
    fn drop(&mut self) {
        let rollback = self.open.take().map(|tx| CloseOnDrop::new(tx.rollback()));
        let Some(mut ending) = rollback.or_else(|| self.ending.take()) else { return };
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move { drop(timeout(MAX_STATEMENT_WAIT, ending.wait()).await) });
        }
    }
}
