//! Combines the script calls of concurrent callers into one script call.

use super::{Answer, Client};
use crate::script::{Combined, Request};
use leasehold_core::{
    StoreErrorKind,
    driver::DriverError,
    internal::link::{inherit_renewal, is_renewal},
};
use leasehold_net::Batch;
use redis::Value;
use std::sync::{Arc, atomic::Ordering::Relaxed};

/// After a batch of this many requests, the next request waits for company even if it is alone. Otherwise the
/// first callers of each crowd would go singly, at several times the cost.
const MIN_CROWD: usize = 4;

/// A batch of this size is worth its script's fixed cost, so an idle server need not wait for a larger one.
pub(super) const EAGER_SIZE: usize = 24;

/// The result of one request in a batch.
#[derive(Clone)]
pub(super) enum BatchOutcome {
    /// The request has its final result.
    Finished(Result<Answer, DriverError>),
    /// The request was certainly not carried out, and its caller must send it alone.
    NotExecuted,
}

impl Client {
    /// Sends a request, in a batch with other callers' requests if possible. See
    /// [`execute_alone`](Self::execute_alone) for when it is retried.
    pub(crate) async fn execute(&self, request: impl Into<Request>) -> Result<Answer, DriverError> {
        let request = Arc::new(request.into());
        let may_batch = request.fits_a_batch() && !self.is_sharded();
        let caller = if may_batch { Some(self.inner.batcher.enter()) } else { None };
        // A batch is only worthwhile if there are concurrent callers.
        if let Some(caller) = &caller
            && (caller.has_company() || self.expects_crowd())
        {
            let spawn = |batch| drop(self.spawn(inherit_renewal(self.clone().send_batch(batch))));
            let outcome = caller.join(request.clone(), spawn).await?;
            if let BatchOutcome::Finished(answer) = outcome {
                return answer;
            }
        }
        // Boxing keeps the large state for connecting and retrying out of the future of every batched call.
        Box::pin(self.execute_alone(request)).await
    }

    /// Whether a request is probably the first of many. A renewal does not wait to find out.
    fn expects_crowd(&self) -> bool {
        self.inner.expects_crowd.load(Relaxed) && !is_renewal()
    }

    /// Returns a guard. While it lives, a call that may be batched joins a batch even without concurrent
    /// callers.
    pub(crate) fn expect_many(&self) -> impl Sized + Send {
        self.inner.batcher.expect_many()
    }

    /// Waits for callers to join `batch`, sends it, and delivers the outcomes. Requests are combined only if
    /// all keys are known to be on one server.
    async fn send_batch(self, mut batch: Batch<Arc<Request>, BatchOutcome>) {
        let request_count = batch.gather().await;
        if !is_renewal() {
            self.inner.expects_crowd.store(request_count >= MIN_CROWD, Relaxed);
        }
        // A lease renewal does not wait for a new connection, because it can also use an old one whose
        // answers are late.
        let connect_result = if is_renewal() { Ok(()) } else { self.connection().await.map(drop) };
        let send = async |requests: Vec<Arc<Request>>| match (connect_result, &requests[..]) {
            // Nothing was sent, so the outcome is certain.
            (Err(error), _) => vec![BatchOutcome::Finished(Err(error.with_unknown(false))); requests.len()],
            // A single request needs neither a combined script nor a probe for shards.
            (Ok(()), [request]) => vec![BatchOutcome::Finished(self.execute_alone(request.clone()).await)],
            (Ok(()), _) if self.may_combine(requests.len()) => self.execute_batch(&requests).await,
            // The keys may be on different servers, so each caller sends its own request.
            (Ok(()), _) => vec![BatchOutcome::NotExecuted; requests.len()],
        };
        batch.send(send).await;
    }

    /// Sends the requests as one script call, and returns their outcomes in the order of `requests`.
    async fn execute_batch(&self, requests: &[Arc<Request>]) -> Vec<BatchOutcome> {
        let (combined_request, combined) = Combined::new(requests);
        let (values, is_repeated, relies_on_wait) = match self.execute_alone(combined_request.into()).await {
            Ok(Answer { value: Value::Array(values), is_repeated, relies_on_wait }) => {
                (values, is_repeated, relies_on_wait)
            }
            Ok(_) => {
                let error = DriverError::unknown(StoreErrorKind::Other)
                    .because("the answer is not that of the script");
                return vec![BatchOutcome::Finished(Err(error)); requests.len()];
            }
            Err(error) => return vec![outcome_of_error(error); requests.len()],
        };

        let outcomes = combined.split(values).into_iter().zip(requests).map(|(value, request)| {
            match value {
                Some(Value::ServerError(error)) => {
                    let error = self.to_driver_error(&error.into(), request, is_repeated);
                    if error.is_unknown() {
                        BatchOutcome::Finished(Err(error))
                    } else {
                        BatchOutcome::NotExecuted
                    }
                }
                Some(value) => BatchOutcome::Finished(Ok(Answer { value, is_repeated, relies_on_wait })),
                // The script stops early when the server's memory is full, and omits the remaining answers.
                None => {
                    outcome_of_error(DriverError::refused(StoreErrorKind::Full).with_unknown(is_repeated))
                }
            }
        });
        outcomes.collect()
    }
}

/// Converts the error of a whole batch into the outcome of each of its requests.
///
/// If the server has refused the batch, the requests are resent individually. The cause may be a single
/// request, for example one whose key the user may not access.
fn outcome_of_error(error: DriverError) -> BatchOutcome {
    let is_server_failure = matches!(error.kind(), StoreErrorKind::Unreachable | StoreErrorKind::TimedOut(_));
    if error.is_unknown() || is_server_failure {
        BatchOutcome::Finished(Err(error))
    } else {
        BatchOutcome::NotExecuted
    }
}
