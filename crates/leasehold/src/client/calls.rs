//! Calls to the store with a timeout, and the calls that an actor has in flight.

use crate::support::reply::OnDrop;
use leasehold_core::{StoreError, StoreErrorKind, Verb};
use std::{panic::AssertUnwindSafe, time::Duration};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::timeout,
};

/// An actor's calls in flight, each in a task of its own. Dropping it aborts them.
#[derive(Default)]
pub(crate) struct Calls {
    tasks: JoinSet<()>,
    // Counted separately from `tasks`: a task that reported its end may not have been joined yet.
    under_way: usize,
}

impl Calls {
    /// Starts a call. `tell` runs when the call ends for any reason, and must make the actor call
    /// [`Calls::one_ended`].
    pub(crate) fn start(
        &mut self,
        call: impl Future<Output = ()> + Send + 'static,
        tell: impl FnMut() + Send + 'static,
    ) -> AbortHandle {
        self.under_way += 1;
        // Boxed, or the task would have room for it twice, and each step of the spawn would copy that.
        let (ended, call) = (OnDrop(tell), Box::pin(call));
        self.tasks.spawn(async move {
            let _ended = ended;
            call.await;
        })
    }

    pub(crate) fn one_ended(&mut self) {
        self.under_way -= 1;
        while self.tasks.try_join_next().is_some() {}
    }

    pub(crate) const fn are_over(&self) -> bool {
        self.under_way == 0
    }

    pub(crate) fn abort(&mut self) {
        self.tasks.abort_all();
    }
}

/// Why a call to the store returned no answer.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    Silent(Duration),
    Panicked,
}

impl Fault {
    pub(crate) fn error(self, verb: Verb, store: &dyn leasehold_core::Store) -> StoreError {
        let kind = match self {
            Self::Silent(within) => StoreErrorKind::TimedOut(within),
            Self::Panicked => StoreErrorKind::Other,
        };
        let error = StoreError::new(kind, verb, store.address());
        match self {
            Self::Silent(_) => error,
            Self::Panicked => error.because(StorePanicked),
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the store's code panicked or broke its contract; this is a bug in the store")]
struct StorePanicked;

/// Makes one call with a timeout. A panic in the store's code becomes an error, because the renewer needs an answer.
pub(crate) async fn bounded<T, F>(within: Duration, call: impl FnOnce() -> F) -> Result<T, Fault>
where
    F: Future<Output = T>,
{
    // Called inside `catch_unwind`, because a store may panic before it returns its future.
    let caught = futures_util::FutureExt::catch_unwind(AssertUnwindSafe(async { call().await }));
    match timeout(within, caught).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(_)) => Err(Fault::Panicked),
        Err(_) => Err(Fault::Silent(within)),
    }
}

/// Like [`bounded`], for a call that can fail: its timeout or panic is an error of the store too. A server gets at
/// least the time that its driver allows it.
pub(crate) async fn ask_within<T, F>(
    within: Duration,
    store: &dyn leasehold_core::Store,
    verb: Verb,
    call: impl FnOnce() -> F,
) -> Result<T, StoreError>
where
    F: Future<Output = Result<T, StoreError>>,
{
    // A subscription may have to log in, subscribe and read. If that is cut off, it begins again, and never ends on a slow server.
    let operations = if matches!(verb, Verb::Watch | Verb::Inbox) { 3 } else { 1 };
    bounded(within.max(store.time_limit() * operations), call)
        .await
        .unwrap_or_else(|fault| Err(fault.error(verb, store)))
}
