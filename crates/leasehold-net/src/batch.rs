//! Combines the concurrent requests of different callers into one request to the server.
//!
//! A batch does not wait to fill up. It collects the requests of the tasks that are ready to run, and is then
//! sent. Only with [`Batcher::busy_with`] does it wait, briefly, for the answers to earlier batches. With few
//! callers, nothing is batched.
//!
//! Only requests that never block at the server belong in a batch. A caller does anything else, such as
//! waiting for a locked row, afterwards, so that it delays no other caller. Renewals are batched separately,
//! because they have a longer timeout.

use leasehold_core::{
    StoreErrorKind,
    driver::DriverError,
    internal::{link::is_renewal, sync::lock},
};
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    task::yield_now,
    time::timeout,
};

/// Up to this many concurrent callers send their requests directly. It is two because a single operation may
/// have two requests in flight.
const MAX_UNBATCHED: usize = 2;
/// The largest number of requests in a batch. This bounds the delay of a renewal that follows the batch on
/// the same connection.
const MAX_BATCH: usize = 128;
/// The longest time that a batch waits for earlier batches to be answered. It is short because the server may
/// be distant or stalled rather than busy, and then waiting gains nothing.
const MAX_BATCH_DELAY: Duration = Duration::from_millis(1);

/// A request, and the channel for its answer.
type Request<R, A> = (R, oneshot::Sender<A>);

/// The callers' end of a batch. Dropping it ends the gathering.
#[derive(Debug)]
struct OpenBatch<R, A> {
    requests: mpsc::Sender<Request<R, A>>,
    _gathering: oneshot::Sender<()>,
}

/// Collects requests `R`, which have answers `A`, into batches.
///
/// Each caller [enters](Self::enter), and then either [joins](Caller::join) a batch or sends its request
/// directly, as [`Caller::has_company`] advises.
#[derive(Debug)]
pub struct Batcher<R, A> {
    /// How many [`Caller`]s exist.
    callers: AtomicUsize,
    /// The latest batch, which may be full or already closed.
    batch: Mutex<Option<OpenBatch<R, A>>>,
    /// Like `batch`, for renewals.
    renewal_batch: Mutex<Option<OpenBatch<R, A>>>,
    /// The size at which a batch is sent at once if no other request is under way.
    eager_size: Option<usize>,
    /// One permit for each batch that the server can process at once; `None` if there is no limit.
    capacity: Option<Arc<Semaphore>>,
}

impl<R, A> Default for Batcher<R, A> {
    fn default() -> Self {
        Self {
            callers: AtomicUsize::new(0),
            batch: Mutex::default(),
            renewal_batch: Mutex::default(),
            eager_size: None,
            capacity: None,
        }
    }
}

impl<R, A> Batcher<R, A> {
    /// Creates a batcher for a server that can commit only `batches` batches at once.
    ///
    /// A further batch would only queue at the server. So it keeps collecting requests until an earlier batch
    /// is answered, but for at most about 1 ms.
    #[must_use]
    pub fn busy_with(batches: usize) -> Self {
        Self { capacity: Some(Arc::new(Semaphore::new(batches))), ..Self::default() }
    }

    /// Creates a batcher that sends a batch as soon as it has `size` requests, if the server has no others.
    ///
    /// If all callers travelled in one batch, the client and the server would take turns instead of working at once.
    #[must_use]
    pub fn eager_at(size: usize) -> Self {
        Self { eager_size: Some(size), ..Self::default() }
    }

    /// Registers a caller until the returned guard is dropped. Hold the guard while the request is in flight,
    /// whether or not it is batched.
    pub fn enter(&self) -> Caller<'_, R, A> {
        let other_callers = self.callers.fetch_add(1, Relaxed);
        Caller { batcher: self, should_batch: other_callers >= MAX_UNBATCHED }
    }

    /// Makes every caller use batches until the returned guards are dropped. Call this before an operation
    /// that makes many requests.
    pub fn expect_many(&self) -> [Caller<'_, R, A>; MAX_UNBATCHED] {
        std::array::from_fn(|_| self.enter())
    }
}

/// A caller with a request in progress.
#[derive(Debug)]
pub struct Caller<'a, R, A> {
    batcher: &'a Batcher<R, A>,
    should_batch: bool,
}

impl<R, A> Caller<'_, R, A> {
    /// Returns whether this caller should batch its request, which is worthwhile if at least two other
    /// callers were active when it entered. Otherwise it should send the request directly.
    #[must_use]
    pub const fn has_company(&self) -> bool {
        self.should_batch
    }

    /// Adds a request to the open batch, and waits for its answer. If no batch is open, `spawn` receives a
    /// new one, and must send it from a separate task, so that cancelling one caller does not affect the
    /// others. A request whose caller is dropped before the batch closes is not sent.
    ///
    /// # Errors
    /// [`StoreErrorKind::Closed`], with an unknown outcome, if the batch was dropped without an answer.
    pub async fn join(&self, request: R, spawn: impl FnOnce(Batch<R, A>)) -> Result<A, DriverError> {
        let (answer_tx, answer_rx) = oneshot::channel();
        if let Some(batch) = self.add((request, answer_tx)) {
            spawn(batch);
        }
        answer_rx.await.map_err(|_| DriverError::unknown(StoreErrorKind::Closed))
    }

    /// Adds a request to the open batch, or else starts a batch with it, and returns that.
    fn add(&self, request: Request<R, A>) -> Option<Batch<R, A>> {
        let Batcher { batch, renewal_batch, callers, eager_size, capacity } = self.batcher;
        let mut open_batch = lock(if is_renewal() { renewal_batch } else { batch });
        let request = match &*open_batch {
            Some(OpenBatch { requests, .. }) => match requests.try_send(request) {
                Ok(()) => {
                    let size = MAX_BATCH - requests.capacity();
                    if *eager_size == Some(size) && callers.load(Relaxed) <= size {
                        *open_batch = None;
                    }
                    return None;
                }
                // The batch is full, or has been sent.
                Err(error) => error.into_inner(),
            },
            None => request,
        };

        let (requests_tx, requests) = mpsc::channel(MAX_BATCH);
        // This cannot fail, because the new channel is open and empty.
        requests_tx.try_send(request).ok();
        let (_gathering, gathered) = oneshot::channel();
        *open_batch = Some(OpenBatch { requests: requests_tx, _gathering });
        Some(Batch { requests, gathered, capacity: capacity.clone(), permit: None })
    }
}

impl<R, A> Drop for Caller<'_, R, A> {
    fn drop(&mut self) {
        self.batcher.callers.fetch_sub(1, Relaxed);
    }
}

/// Requests that are sent together.
#[derive(Debug)]
pub struct Batch<R, A> {
    requests: mpsc::Receiver<Request<R, A>>,
    /// Completes when no further request can join.
    gathered: oneshot::Receiver<()>,
    capacity: Option<Arc<Semaphore>>,
    /// This batch's share of `capacity`, held until the batch is answered.
    permit: Option<OwnedSemaphorePermit>,
}

impl<R, A> Batch<R, A> {
    /// Yields, so that the tasks that are ready can add their requests, and waits briefly if the server is
    /// [saturated](Batcher::busy_with). Returns the number of requests so far.
    pub async fn gather(&mut self) -> usize {
        tokio::select! {
            biased;
            _ = &mut self.gathered => {}
            () = yield_now() => {}
        }
        if let Some(capacity) = self.capacity.take() {
            // After the timeout, the batch is sent without a permit.
            self.permit = timeout(MAX_BATCH_DELAY, capacity.acquire_owned()).await.ok().and_then(Result::ok);
        }
        self.requests.len()
    }

    /// Closes the batch, sends it, and distributes the answers in the order of the requests. Call this only
    /// when a connection is ready, because a caller can no longer cancel its request afterwards.
    pub async fn send<F: Future<Output = Vec<A>>>(mut self, send: impl FnOnce(Vec<R>) -> F) {
        self.requests.close();

        let mut requests = Vec::new();
        let mut answer_txs = Vec::new();
        while let Some((request, answer_tx)) = self.requests.recv().await {
            if !answer_tx.is_closed() {
                requests.push(request);
                answer_txs.push(answer_tx);
            }
        }

        if !requests.is_empty() {
            let answers = send(requests).await;
            for (answer_tx, answer) in answer_txs.into_iter().zip(answers) {
                answer_tx.send(answer).ok();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::{FutureExt, future::join_all};
    use std::{future::pending, pin::pin};
    use tokio::time::Instant;

    /// Doubles numbers, and never answers a batch that has a zero.
    #[derive(Default)]
    struct Server {
        batcher: Batcher<usize, usize>,
        batches: Arc<Mutex<Vec<Vec<usize>>>>,
    }

    impl Server {
        async fn double(&self, number: usize) -> usize {
            let batches = self.batches.clone();
            let send = async move |numbers: Vec<usize>| {
                batches.lock().unwrap().push(numbers.clone());
                if numbers.contains(&0) { pending().await } else { numbers.iter().map(|n| n * 2).collect() }
            };
            let spawn = |mut batch: Batch<_, _>| {
                tokio::spawn(async move {
                    batch.gather().await;
                    batch.send(send).await;
                });
            };
            self.batcher.enter().join(number, spawn).await.unwrap()
        }

        fn batches(&self) -> Vec<Vec<usize>> {
            self.batches.lock().unwrap().clone()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn splits_concurrent_requests_into_bounded_batches_without_delay() {
        let (server, start) = (Server::default(), Instant::now());
        let answers = join_all((1..=300).map(|n| tokio::task::unconstrained(server.double(n)))).await;
        assert!(answers.into_iter().eq((1..=300).map(|n| n * 2)));
        assert_eq!(server.batches().iter().map(Vec::len).max(), Some(MAX_BATCH));
        assert_eq!((server.batches().len(), start.elapsed()), (3, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_idle_server_gets_a_batch_early() {
        let server = Server { batcher: Batcher::eager_at(20), ..Server::default() };
        join_all((1..=70).map(|n| tokio::task::unconstrained(server.double(n)))).await;
        assert_eq!(Vec::from_iter(server.batches().iter().map(Vec::len)), [20, 50]);
    }

    #[tokio::test]
    async fn skips_cancelled_requests() {
        let server = Server::default();
        assert_eq!(server.double(1).now_or_never(), None);
        assert_eq!(server.double(2).await, 4);
        assert_eq!(server.batches(), [[2]]);
        assert!(!server.batcher.enter().has_company());
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_without_an_answer_does_not_stall_later_ones() {
        for (batcher, delay) in
            [(Batcher::default(), Duration::ZERO), (Batcher::busy_with(1), MAX_BATCH_DELAY)]
        {
            let server = Server { batcher, ..Server::default() };
            timeout(Duration::from_secs(1), pin!(server.double(0))).await.unwrap_err();
            let start = Instant::now();
            assert_eq!((server.double(1).await, start.elapsed()), (2, delay));
        }
    }

    #[tokio::test]
    async fn dropped_batch_fails_only_its_own_callers() {
        let server = Server::default();
        assert!(server.batcher.enter().join(1, drop).await.unwrap_err().is_unknown());
        assert_eq!(server.double(2).await, 4);
    }
}
