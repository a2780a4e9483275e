//! Type erasure for the work of `Lease::hold`, which avoids monomorphizing that method for each closure.

use crate::{
    node::error::HoldError,
    observe::spans::{Traces, current_span},
    term::{
        Term,
        finished::Finished,
        worker::{BoxError, WorkResult},
    },
};
use leasehold_core::BoxFuture;
use std::any::Any;
use tracing::Instrument;

/// The caller's closure, with its future and its output boxed.
pub(super) struct ErasedWork(Box<dyn FnOnce(Term) -> WorkFuture + Send>);

/// The output of the work. [`downcast`] restores its type.
pub(super) struct ErasedOutput(Box<dyn Any + Send>);

/// A future that acquires the lease, runs an [`ErasedWork`], and releases the lease.
pub(super) type ErasedHold<'a> = BoxFuture<'a, Result<Finished<ErasedOutput>, HoldError>>;

type WorkFuture = BoxFuture<'static, Result<ErasedOutput, BoxError>>;

impl ErasedWork {
    pub(super) fn new<R, F, Fut>(work: F) -> Self
    where
        R: WorkResult<Output: Send + 'static>,
        F: FnOnce(Term) -> Fut + Send + 'static,
        Fut: Future<Output = R> + Send + 'static,
    {
        Self(Box::new(|term| Box::pin(async { erase_result(work(term).await) })))
    }

    /// Makes the work run in its caller's span and trace, although another task polls it.
    pub(super) fn in_current_span(self, traces: &Traces) -> Self {
        let span = current_span();
        let trace_origin = traces.caller();
        Self(Box::new(|term| {
            Box::pin(async move { trace_origin.poll(self.run(term).instrument(span)).await })
        }))
    }

    pub(super) fn run(self, term: Term) -> WorkFuture {
        (self.0)(term)
    }
}

fn erase_result(result: impl WorkResult<Output: Send + 'static>) -> Result<ErasedOutput, BoxError> {
    Ok(ErasedOutput(Box::new(result.into_result()?)))
}

/// Awaits a hold, and restores the type of its output. Panics unless the work returned a `T`.
pub(super) async fn downcast<T: 'static>(hold: ErasedHold<'_>) -> Result<Finished<T>, HoldError> {
    let Finished { output: ErasedOutput(boxed), fence, lost, interrupted, release, standings } = hold.await?;
    let output = *boxed.downcast().expect("the work has this type of output");
    Ok(Finished { output, fence, lost, interrupted, release, standings })
}
