//! A dedicated thread with its own connection, which keeps SQLite's blocking calls off the async runtime.
//!
//! It does not use the runtime's pool for blocking tasks: an application that fills the pool would lose its
//! leases.

use crate::{
    busy_wait::{BusyWait, CallerGuard},
    database::Database,
    error::Fault,
    shared::Shared,
};
use leasehold_core::{StoreErrorKind, driver::DriverError};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, mpsc},
    thread::{Builder, JoinHandle},
};
use tokio::sync::oneshot;

/// Work that runs on the thread, with its connection.
pub(crate) type Job = Box<dyn FnOnce(&mut Database) + Send>;

/// The handle of the thread. Dropping it blocks until the thread has drained its queue and exited.
#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) shared: Arc<Shared>,
    // `jobs` and `thread` are `None` only during the drop.
    jobs: Option<mpsc::Sender<Job>>,
    thread: Option<JoinHandle<()>>,
}

impl Worker {
    /// Starts the thread. It opens the database at the first request.
    pub(crate) fn start(name: &str, shared: &Arc<Shared>) -> Result<Self, Fault> {
        let (jobs, queue) = mpsc::channel::<Job>();
        let mut database = Database::new(shared.clone());
        let run = move || {
            for job in queue {
                let has_panicked = catch_unwind(AssertUnwindSafe(|| job(&mut database))).is_err();
                // After a panic, only this reply and the connection are lost; the thread continues.
                if has_panicked {
                    tracing::error!(
                        store = %database.shared.address,
                        "a request panicked; its outcome is unknown"
                    );
                    database.close();
                }
            }
        };
        let thread =
            Builder::new().name(name.into()).spawn(run).map_err(Fault::file("a thread of the store"))?;
        Ok(Self { shared: shared.clone(), jobs: Some(jobs), thread: Some(thread) })
    }

    /// Queues a job.
    pub(crate) fn send(&self, job: Job) {
        if let Some(jobs) = &self.jobs {
            drop(jobs.send(job));
        }
    }

    /// Runs `work` on the thread. If the future is dropped, queued work is skipped. Work that has started
    /// stops waiting for locks, and either completes or is rolled back.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Database) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, DriverError> {
        let (reply_tx, reply_rx) = oneshot::channel();
        // The guard is dropped with this future, which tells the thread that nobody waits any more.
        let guard = CallerGuard::default();
        let caller = guard.caller();
        let job: Job = Box::new(move |database| {
            database.busy_wait = BusyWait::new(database.shared.config.busy_timeout, Arc::new([caller]));
            if !database.busy_wait.is_abandoned() {
                drop(reply_tx.send(work(database)));
            }
        });
        self.send(job);
        let reply = reply_rx.await;
        drop(guard);
        let Shared { files, config, .. } = &*self.shared;
        match reply {
            Ok(result) => result.map_err(|fault| fault.into_error(&files.db, config.busy_timeout)),
            Err(_panicked) => Err(DriverError::unknown(StoreErrorKind::Other)),
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // Closing the channel ends the loop of the thread.
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            // The thread catches and logs the panics of jobs, so its result is of no interest.
            drop(thread.join());
        }
    }
}
