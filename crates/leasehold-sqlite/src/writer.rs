//! The writer thread. All queued requests are batched into one transaction (group commit).

use crate::{
    busy_wait::{BusyWait, Caller, CallerGuard},
    database::{BatchOutcome, Database},
    error::Fault,
    shared::Shared,
    worker::Worker,
};
use leasehold_core::{
    StoreErrorKind,
    driver::{DriverError, Swap, Swapped},
    internal::sync::lock,
};
use std::{
    mem,
    sync::{Arc, Mutex},
};
use tokio::sync::oneshot;

/// One result for each swap of a request, in order.
type Answers = Vec<Result<Swapped, DriverError>>;

/// The handle of the writer thread. Dropping it blocks until the thread has exited.
#[derive(Debug)]
pub(crate) struct Writer {
    worker: Worker,
    /// The queued requests. A std mutex is enough, because it is never held across an await.
    queue: Arc<Mutex<Vec<Request>>>,
}

/// The compare-and-swap operations of one caller.
#[derive(Debug)]
struct Request {
    swaps: Vec<Swap>,
    caller: Caller,
    answers_tx: oneshot::Sender<Answers>,
}

impl Writer {
    pub(crate) fn start(shared: &Arc<Shared>) -> Result<Self, Fault> {
        Ok(Self { worker: Worker::start("leasehold-write", shared)?, queue: Arc::default() })
    }

    /// Opens the database, creating it if it is missing.
    pub(crate) async fn open(&self) -> Result<(), DriverError> {
        self.worker.run(Database::open).await
    }

    /// Applies each swap whose condition holds.
    ///
    /// The thread checks just before the commit whether the future was dropped, and then discards its swaps.
    /// After that check, dropping the future no longer prevents the commit.
    pub(crate) async fn compare_and_swap(&self, swaps: &[Swap]) -> Answers {
        let (answers_tx, answers_rx) = oneshot::channel();
        // The guard is dropped with this future, which tells the thread that nobody waits any more.
        let guard = CallerGuard::default();
        let request = Request { swaps: swaps.to_vec(), caller: guard.caller(), answers_tx };
        lock(&self.queue).push(request);
        let queue = self.queue.clone();
        // Each request queues a job. The first job takes all requests that have arrived, and the later jobs
        // mostly find none.
        self.worker.send(Box::new(move |database| {
            // The lock must not be held while the requests are carried out: callers take it on the threads of
            // their runtime.
            let requests = mem::take(&mut *lock(&queue));
            commit_requests(database, requests);
        }));
        let answers = answers_rx.await;
        drop(guard);
        // The answer is missing only if the job has panicked.
        answers.unwrap_or_else(|_| vec![Err(DriverError::unknown(StoreErrorKind::Other)); swaps.len()])
    }
}

/// Commits the requests of all waiting callers in one transaction, and sends the answers. After a failure
/// that a single request may have caused, retries each in its own transaction.
fn commit_requests(database: &mut Database, mut requests: Vec<Request>) {
    let shared = database.shared.clone();
    let busy_timeout = shared.config.busy_timeout;
    loop {
        requests.retain(|request| request.caller.is_waiting());
        if requests.is_empty() {
            return;
        }
        let callers = requests.iter().map(|request| request.caller.clone()).collect();
        database.busy_wait = BusyWait::new(busy_timeout, callers);
        let swaps: Vec<&Swap> = requests.iter().flat_map(|request| &request.swaps).collect();
        let fault = match database.compare_and_swap(&swaps) {
            Ok(BatchOutcome::Answered(answers)) => {
                let mut answers = answers.into_iter();
                for request in requests {
                    drop(request.answers_tx.send(answers.by_ref().take(request.swaps.len()).collect()));
                }
                return;
            }
            // A caller gave up, and nothing was changed. Try again without its request.
            Ok(BatchOutcome::Cancelled) => continue,
            Err(fault) => fault,
        };
        if requests.len() > 1 && fault.may_be_caused_by_one_change() {
            // Commit each request alone, so that a bad one does not fail the others.
            for request in requests {
                commit_requests(database, vec![request]);
            }
            return;
        }
        let error = fault.into_error(&shared.files.db, busy_timeout);
        for request in requests {
            drop(request.answers_tx.send(vec![Err(error.clone()); request.swaps.len()]));
        }
        return;
    }
}
