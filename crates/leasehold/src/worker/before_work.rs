//! A step between the beginning of a term and the first line of the user's code.

use crate::term::{Leadership, Term};
use leasehold_core::BoxFuture;
use std::{fmt, sync::Arc};

type Step = dyn Fn(&Term) -> BoxFuture<'static, ()> + Send + Sync;

/// It runs on the worker's runtime, while the lease is renewed. The default only waits for a warm-up that
/// the term has adopted.
#[derive(Clone, Default)]
pub(crate) struct BeforeWork(Option<Arc<Step>>);

impl BeforeWork {
    pub(crate) fn new(step: impl Fn(&Term) -> BoxFuture<'static, ()> + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(step)))
    }

    /// Returns whether it has waited for a warm-up. The term may then be over, or about to end.
    pub(super) async fn run(self, term: &Term) -> bool {
        if let Some(step) = self.0 {
            step(term).await;
        }
        if let Some(leadership) = term.work.leadership()
            && leadership.has_pending_warm_up()
        {
            // Boxed, because the future of each hold would otherwise have room for it.
            Box::pin(wait_for_warm_up(term, leadership)).await;
            return true;
        }
        false
    }
}

/// A request to stop ends the wait, which does not count towards `max_silence`.
async fn wait_for_warm_up(term: &Term, leadership: &Leadership) {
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
