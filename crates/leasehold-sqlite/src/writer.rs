//! The thread that writes. Changes that wait for it together share one transaction, and so one commit to the
//! disk.

use crate::{busy_wait::BusyWait, database::Database, error::Fault, shared::Shared, worker::Worker};
use leasehold_core::{
    StoreErrorKind,
    driver::{DriverError, Swap, Swapped},
    sync::lock,
};
use std::{
    mem,
    sync::{Arc, Mutex, Weak},
};
use tokio::sync::oneshot;

type Answers = Vec<Result<Swapped, DriverError>>;

/// The handle of the thread.
#[derive(Debug)]
pub(crate) struct Writer {
    worker: Worker,
    // The queued requests. A std mutex is enough, because it is never held across an await.
    waiting: Arc<Mutex<Vec<Request>>>,
}

/// Changes that one caller wants, each if its condition holds.
#[derive(Debug)]
struct Request {
    swaps: Vec<Swap>,
    /// A pointer that can no longer be upgraded once the caller has given up.
    caller: Weak<()>,
    answer: oneshot::Sender<Answers>,
}

impl Request {
    fn is_wanted(&self) -> bool {
        self.caller.strong_count() > 0
    }
}

impl Writer {
    pub(crate) fn start(shared: &Arc<Shared>) -> Result<Self, Fault> {
        Ok(Self { worker: Worker::start("leasehold-write", shared)?, waiting: Arc::default() })
    }

    /// Opens the database, which is made if it is missing.
    pub(crate) async fn open(&self) -> Result<(), DriverError> {
        self.worker.run(Database::open).await
    }

    /// Changes entries. If the future is dropped before the commit, nothing is changed.
    pub(crate) async fn compare_and_swap(&self, swaps: &[Swap]) -> Answers {
        let (answer, answered) = oneshot::channel();
        // `caller` is dropped with this future, which tells the thread that nobody waits any more.
        let caller = Arc::new(());
        let request = Request { swaps: swaps.to_vec(), caller: Arc::downgrade(&caller), answer };
        lock(&self.waiting).push(request);
        let waiting = self.waiting.clone();
        // Each request queues a job. The first job takes all requests that have arrived, and the later jobs
        // mostly find none.
        self.worker.send(Box::new(move |database| {
            // The lock must not be held while the requests are carried out: callers take it on the threads of
            // their runtime.
            let requests = mem::take(&mut *lock(&waiting));
            commit_requests(database, requests);
        }));
        let answers = answered.await;
        drop(caller);
        // The answer is missing only if the job has panicked.
        answers.unwrap_or_else(|_| vec![Err(DriverError::unknown(StoreErrorKind::Other)); swaps.len()])
    }
}

/// Carries out the changes of all callers that still wait, in one transaction.
fn commit_requests(database: &mut Database, mut requests: Vec<Request>) {
    let shared = database.shared.clone();
    let busy_timeout = shared.config.busy_timeout;
    loop {
        requests.retain(Request::is_wanted);
        if requests.is_empty() {
            return;
        }
        let callers = requests.iter().map(|request| request.caller.clone()).collect();
        database.busy_wait = BusyWait::new(busy_timeout, callers);
        let swaps: Vec<&Swap> = requests.iter().flat_map(|request| &request.swaps).collect();
        let fault = match database.compare_and_swap(&swaps) {
            Ok(Some(answers)) => {
                let mut answers = answers.into_iter();
                for request in requests {
                    drop(request.answer.send(answers.by_ref().take(request.swaps.len()).collect()));
                }
                return;
            }
            // A caller gave up, and nothing was changed. Try again without its request.
            Ok(None) => continue,
            Err(fault) => fault,
        };
        if requests.len() > 1 && fault.may_concern_one() {
            // Commit each request alone, so that a bad one does not fail the others.
            return requests.into_iter().for_each(|request| commit_requests(database, vec![request]));
        }
        let error = fault.into_error(&shared.files.db, busy_timeout);
        for request in requests {
            drop(request.answer.send(vec![Err(error.clone()); request.swaps.len()]));
        }
        return;
    }
}
