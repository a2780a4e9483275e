//! A hook that runs after a term has begun, and before the user's code is called.
//!
//! This step also waits for an unfinished *warm-up*, the user code that prepares a replica to lead.

use super::BoxError;
use crate::term::{Leadership, PendingWarmUp, Term};
use leasehold_core::BoxFuture;
use std::{
    fmt,
    sync::{Arc, atomic::Ordering::Relaxed},
};

type Hook = dyn Fn(&Term) -> BoxFuture<'static, ()> + Send + Sync;

/// An optional hook that runs on the worker's runtime, while the lease is already being renewed.
#[derive(Clone, Default)]
pub(crate) struct BeforeWork {
    hook: Option<Arc<Hook>>,
}

impl BeforeWork {
    pub(crate) fn new(hook: impl Fn(&Term) -> BoxFuture<'static, ()> + Send + Sync + 'static) -> Self {
        Self { hook: Some(Arc::new(hook)) }
    }

    /// Runs the hook, and then waits for the term's warm-up if there is no result yet.
    pub(super) async fn run(self, term: &Term) -> Wait {
        if let Some(hook) = self.hook {
            hook(term).await;
        }
        if let Some(leadership) = term.work.leadership()
            && let Some(pending) = leadership.take_pending_warm_up()
        {
            // Boxed, so that work outside of elections, which never waits here, has a smaller future.
            return Box::pin(wait_for_warm_up(term, leadership, pending)).await;
        }
        Wait::None
    }
}

/// How a worker's wait for its warm-up has ended. After any wait, the term may be over or about to end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// The worker did not have to wait.
    None,
    Ended,
    /// The term is handed to a candidate that is warm.
    Superseded,
}

impl Wait {
    /// Fails if an actor must not start. It could not stop during a cold start, and would delay its successor.
    pub(super) fn check(self) -> Result<(), BoxError> {
        if self == Self::Superseded {
            return Err("it was still waiting for its warm-up, so a warm replica takes over".into());
        }
        Ok(())
    }
}

/// Waits for the warm-up, or for a request to stop. The wait does not count towards `max_silence`, the limit
/// after which a worker that makes no progress is considered stuck.
async fn wait_for_warm_up(term: &Term, leadership: &Leadership, pending: PendingWarmUp) -> Wait {
    let PendingWarmUp { output_rx, on_wait, has_warm_successor } = pending;
    on_wait.call(());
    // `halfway` holds a time while the worker is asked to stop, whether it is a future or an actor.
    let mut stop_request = term.work.quiesce.halfway().subscribe();
    let mut is_superseded = false;
    let wait = async {
        tokio::select! {
            biased;
            output = output_rx => leadership.set_warm_up_output(output.ok()),
            _ = stop_request.wait_for(Option::is_some) => is_superseded = has_warm_successor.load(Relaxed),
        }
    };
    term.work.liveness.exempt(wait).await;
    if is_superseded { Wait::Superseded } else { Wait::Ended }
}

impl fmt::Debug for BeforeWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BeforeWork")
    }
}
