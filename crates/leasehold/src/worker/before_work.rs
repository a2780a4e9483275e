//! A hook that runs after a term has begun, and before the user's code is called.
//!
//! This step also waits for an unfinished *warm-up*, the user code that prepares a replica to lead.

use crate::term::{Leadership, Term};
use leasehold_core::BoxFuture;
use std::{fmt, sync::Arc};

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

    /// Runs the hook, and then waits for the term's warm-up if that is still running. Returns whether it
    /// waited for a warm-up, in which case the term may be over or about to end.
    pub(super) async fn run(self, term: &Term) -> bool {
        if let Some(hook) = self.hook {
            hook(term).await;
        }
        if let Some(leadership) = term.work.leadership()
            && leadership.has_pending_warm_up()
        {
            // Boxed, so that work outside of elections, which never waits here, has a smaller future.
            Box::pin(wait_for_warm_up(term, leadership)).await;
            return true;
        }
        false
    }
}

/// Waits for the warm-up, or for a request to stop. The wait does not count towards `max_silence`, the limit
/// after which a worker that makes no progress is considered stuck.
async fn wait_for_warm_up(term: &Term, leadership: &Leadership) {
    // `halfway` holds a time while the worker is asked to stop, whether it is a future or an actor.
    let mut stop_request = term.work.quiesce.halfway().subscribe();
    let wait = async {
        tokio::select! {
            biased;
            () = leadership.wait_for_warm_up() => {}
            _ = stop_request.wait_for(Option::is_some) => {}
        }
    };
    term.work.liveness.exempt(wait).await;
}

impl fmt::Debug for BeforeWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BeforeWork")
    }
}
