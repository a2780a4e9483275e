//! Work that runs once and returns a value.

use super::{BoxError, Work, WorkResult};
use crate::term::Term;
use leasehold_core::internal::sync::lock;
use std::{
    error::Error,
    sync::{Arc, Mutex},
};

/// Any error, in a form that can be shared.
pub(crate) type SharedError = Arc<dyn Error + Send + Sync>;

/// The result of the work, once it has returned. Clones share the same result.
pub(crate) struct ResultSlot<T> {
    state: Arc<Mutex<State<T>>>,
}

struct State<T> {
    /// Cleared by the first call of [`ResultSlot::take_start`].
    may_start: bool,
    result: Option<Result<T, SharedError>>,
}

impl<T> ResultSlot<T> {
    pub(crate) fn new() -> Self {
        Self { state: Arc::new(Mutex::new(State { may_start: true, result: None })) }
    }

    /// Takes the right to start the work, and returns `true` only to the first caller. To cancel work that
    /// has not started yet, call this before the worker does.
    pub(crate) fn take_start(&self) -> bool {
        std::mem::take(&mut lock(&self.state).may_start)
    }

    /// Takes the result. Returns `None` if the work has not returned, or the result was already taken.
    pub(crate) fn take(&self) -> Option<Result<T, SharedError>> {
        lock(&self.state).result.take()
    }
}

impl<T> Clone for ResultSlot<T> {
    fn clone(&self) -> Self {
        Self { state: self.state.clone() }
    }
}

/// Turns a closure that can be called once into the work of a [`TaskFactory`](super::TaskFactory) with a
/// single term. The closure's result is stored in `slot`.
pub(crate) fn once<R, F, Fut>(
    work: F,
    slot: &ResultSlot<R::Output>,
) -> impl Fn(Term) -> Work + Send + Sync + 'static
where
    R: WorkResult<Output: Send + 'static>,
    F: FnOnce(Term) -> Fut + Send + 'static,
    Fut: Future<Output = R> + Send + 'static,
{
    // The factory needs an `Fn`, so the first call moves the `FnOnce` out of this mutex.
    let unstarted_work = Mutex::new(Some(work));
    let slot = slot.clone();
    move |term| {
        let work = lock(&unstarted_work).take();
        let slot = slot.clone();
        Box::pin(async move {
            let Some(work) = work else { return Ok(()) };
            if !slot.take_start() {
                return Ok(());
            }
            let result = work(term).await.into_result().map_err(SharedError::from);
            // The caller receives the error itself; observers of the term receive its text.
            let worker_result = match &result {
                Ok(_) => Ok(()),
                Err(error) => Err(BoxError::from(error.to_string())),
            };
            lock(&slot.state).result = Some(result);
            worker_result
        })
    }
}
