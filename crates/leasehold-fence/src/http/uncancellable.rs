//! A future that runs to completion even if it is dropped, so that a client's disconnect cannot cancel a
//! fenced handler.

use std::{
    pin::Pin,
    task::{Context, Poll},
};
use tokio::runtime::Handle;

/// Polls the inner future in the caller's task. If dropped before completion, spawns it on the current tokio
/// runtime, if there is one.
pub(super) struct Uncancellable<F: Future + Send + 'static> {
    /// `None` once the future has completed or panicked.
    future: Option<Pin<Box<F>>>,
}

impl<F: Future + Send + 'static> Uncancellable<F> {
    pub(super) fn new(future: F) -> Self {
        Self { future: Some(Box::pin(future)) }
    }
}

impl<F: Future + Send + 'static> Future for Uncancellable<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        // The future is taken out during the poll, so that `drop` does not spawn one that has panicked.
        let mut future = self.future.take().expect("not polled after its end");
        let result = future.as_mut().poll(cx);
        if result.is_pending() {
            self.future = Some(future);
        }
        result
    }
}

impl<F: Future + Send + 'static> Drop for Uncancellable<F> {
    fn drop(&mut self) {
        if let Some(future) = self.future.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move { drop(future.await) });
        }
    }
}
