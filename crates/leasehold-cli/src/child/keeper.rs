//! A dedicated thread for the blocking calls of one command, such as forks, file access and
//! reading `/proc`.
//!
//! The runtime's thread renews all leases of this process, so it must never wait for one command. The kernel
//! sends the parent-death signal when the *thread* that started a child ends, so this thread stays until the
//! command is gone.

use super::Reaper;
use futures_util::FutureExt;
use leasehold::Term;
use std::{
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::mpsc,
};
use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// Runs blocking jobs in order. Its thread returns to tokio's blocking pool when all clones are dropped and
/// all jobs are done.
#[derive(Debug, Clone)]
pub struct Keeper {
    jobs: mpsc::Sender<Job>,
    pub(super) reaper: Reaper,
}

impl Keeper {
    /// Starts a keeper thread for a command that runs during `term`, one period of holding a lease.
    ///
    /// The lease is not released until the thread has finished its last job. If the term has already ended,
    /// no job runs.
    #[must_use]
    pub fn of_term(term: &Term, reaper: &Reaper) -> Self {
        let (keeper, job_loop) = Self::new(reaper);
        // One poll is enough to start the thread. The term then waits for it, even without the future.
        term.spawn_blocking(|_| job_loop()).now_or_never();
        keeper
    }

    /// Creates a keeper thread for a command without a lease.
    #[must_use]
    pub fn without_term(reaper: &Reaper) -> Self {
        let (keeper, job_loop) = Self::new(reaper);
        tokio::task::spawn_blocking(job_loop);
        keeper
    }

    /// Returns a handle and its job loop, which the caller must run on a blocking thread.
    fn new(reaper: &Reaper) -> (Self, impl FnOnce() + Send + use<>) {
        let (jobs, jobs_rx) = mpsc::channel::<Job>();
        let registration = reaper.register_keeper();
        let job_loop = move || {
            for job in jobs_rx {
                job();
            }
            drop(registration);
        };
        (Self { jobs, reaper: reaper.clone() }, job_loop)
    }

    /// Queues a job that nobody waits for.
    pub(crate) fn post(&self, job: impl FnOnce() + Send + 'static) {
        self.jobs.send(Box::new(job)).ok();
    }

    /// Runs a job, and waits for its result. If this future is dropped before the job begins, the job is
    /// skipped. A panic in the job propagates to the caller.
    pub(crate) async fn call<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        let (result_tx, result_rx) = oneshot::channel();
        self.post(move || {
            if !result_tx.is_closed() {
                result_tx.send(catch_unwind(AssertUnwindSafe(job))).ok();
            }
        });
        match result_rx.await {
            Ok(result) => result.unwrap_or_else(|panic| resume_unwind(panic)),
            // The job loop never ran, because the term is over. The end of the term also cancels the caller,
            // so wait for that.
            Err(_) => std::future::pending().await,
        }
    }
}
