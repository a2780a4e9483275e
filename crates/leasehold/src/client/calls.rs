//! Tracks the store calls that an actor has in flight, so that it can wait for them before it stops.

use futures_util::FutureExt;
use leasehold_core::sync::{AbortOnDrop, spawn};
use tokio::task::{AbortHandle, JoinSet};

/// An actor's calls in flight, each in a task of its own. Dropping it aborts them.
#[derive(Default)]
pub(crate) struct Calls {
    /// The calls started since the last drain began. Finished calls are removed only when the next one
    /// starts.
    tasks: JoinSet<()>,
    /// The task that waits for the earlier calls, and owns them.
    drain: Option<AbortOnDrop>,
}

impl Calls {
    pub(crate) fn start(&mut self, call: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        while self.tasks.try_join_next().is_some() {}
        // Boxed, so that a finished task keeps little memory until it is removed.
        self.tasks.spawn(call.boxed())
    }

    /// Returns whether all calls have ended, and the actor has handled the messages that they sent.
    ///
    /// If not, `notify` runs once the current calls have ended. It must make the actor call
    /// [`Self::on_drained`], and then this method again.
    pub(crate) fn drain(&mut self, notify: impl FnOnce() + Send + 'static) -> bool {
        if self.drain.is_none() && !self.tasks.is_empty() {
            let mut tasks = std::mem::take(&mut self.tasks);
            let drain = spawn(async move {
                while tasks.join_next().await.is_some() {}
                notify();
            });
            self.drain = Some(drain.into());
        }
        self.drain.is_none()
    }

    /// Completes a drain. The actor calls this when it receives the notification from [`Self::drain`].
    pub(crate) fn on_drained(&mut self) {
        self.drain = None;
    }

    /// Aborts all calls, including those that are being drained.
    pub(crate) fn abort(&mut self) {
        *self = Self::default();
    }
}
