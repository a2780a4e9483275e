//! The calls to the store that an actor has in flight.

use crate::support::reply::OnDrop;
use tokio::task::{AbortHandle, JoinSet};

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

    pub(crate) fn on_call_ended(&mut self) {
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
