//! The calls to the store that an actor has in flight.

use futures_util::FutureExt;
use leasehold_core::sync::{AbortOnDrop, spawn};
use tokio::task::{AbortHandle, JoinSet};

/// An actor's calls in flight, each in a task of its own. Dropping it aborts them.
#[derive(Default)]
pub(crate) struct Calls {
    /// Those that were started since the last drain began. The latest stays here even if it has ended.
    tasks: JoinSet<()>,
    /// Owns the earlier ones.
    drain: Option<AbortOnDrop>,
}

impl Calls {
    pub(crate) fn start(&mut self, call: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        while self.tasks.try_join_next().is_some() {}
        // It is boxed, so that a task which has ended keeps little memory until the next start.
        self.tasks.spawn(call.boxed())
    }

    /// Returns whether all calls have ended, and the actor has handled what they have sent it.
    ///
    /// If not, `tell` runs after the calls so far. It must make the actor call [`Self::on_drained`], and then this again.
    pub(crate) fn drain(&mut self, tell: impl FnOnce() + Send + 'static) -> bool {
        if self.drain.is_none() && !self.tasks.is_empty() {
            let mut tasks = std::mem::take(&mut self.tasks);
            let drain = spawn(async move {
                while tasks.join_next().await.is_some() {}
                tell();
            });
            self.drain = Some(drain.into());
        }
        self.drain.is_none()
    }

    pub(crate) fn on_drained(&mut self) {
        self.drain = None;
    }

    pub(crate) fn abort(&mut self) {
        *self = Self::default();
    }
}
