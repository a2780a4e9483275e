//! Tracks the store calls that an actor has in flight, so that it can wait for them before it stops.

use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use leasehold_core::{
    BoxFuture,
    internal::{
        draw_together,
        sync::{AbortOnDrop, spawn},
    },
};
use std::{
    future::poll_fn,
    panic::AssertUnwindSafe,
    task::{Poll, ready},
};
use tokio::task::{AbortHandle, JoinSet};

/// The most calls in one task. So a burst still uses several threads, and one poll of the task stays within
/// tokio's cooperative budget.
const MAX_CALLS_PER_TASK: usize = 32;

/// An actor's calls in flight, which run in other tasks. Dropping it aborts them.
#[derive(Default)]
pub(crate) struct Calls {
    /// The calls started since the last drain began. Finished calls are removed only when the next one
    /// starts.
    tasks: JoinSet<()>,
    /// The calls that will share the next task.
    gathered: Vec<BoxFuture<'static, ()>>,
    /// The task that waits for the earlier calls, and owns them.
    drain: Option<AbortOnDrop>,
}

impl Calls {
    /// Starts a call in a task of its own.
    pub(crate) fn start(&mut self, call: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        // Calls begin in their order.
        self.flush();
        // Boxed, so that a finished task keeps little memory until it is removed.
        self.spawn(call.boxed())
    }

    /// Adds a call to those that share a task, which starts at the next [`Self::flush`] at the latest. A call
    /// that hangs or panics does not affect the others.
    pub(crate) fn start_with_others(&mut self, call: impl Future<Output = ()> + Send + 'static) {
        self.gathered.push(call.boxed());
        if self.gathered.len() == MAX_CALLS_PER_TASK {
            self.flush();
        }
    }

    /// Starts the task for the calls of [`Self::start_with_others`].
    pub(crate) fn flush(&mut self) {
        if self.gathered.len() > 1 {
            let task = run_together(&mut self.gathered).boxed();
            self.spawn(task);
        } else if let Some(call) = self.gathered.pop() {
            self.spawn(call);
        }
    }

    fn spawn(&mut self, task: BoxFuture<'static, ()>) -> AbortHandle {
        while self.tasks.try_join_next().is_some() {}
        self.tasks.spawn(task)
    }

    /// Returns whether all calls have ended, and the actor has handled the messages that they sent.
    ///
    /// If not, `notify` runs once the current calls have ended. It must make the actor call
    /// [`Self::on_drained`], and then this method again.
    pub(crate) fn drain(&mut self, notify: impl FnOnce() + Send + 'static) -> bool {
        self.flush();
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

/// Takes the calls, and runs them to their ends.
fn run_together(calls: &mut Vec<BoxFuture<'static, ()>>) -> impl Future<Output = ()> + use<> {
    let mut calls: FuturesUnordered<_> =
        calls.drain(..).map(|call| AssertUnwindSafe(call).catch_unwind()).collect();
    poll_fn(move |context| {
        // Most drivers give each write a random version.
        draw_together(calls.len(), || {
            while ready!(calls.poll_next_unpin(context)).is_some() {}
            Poll::Ready(())
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{collections::HashSet, future::pending};
    use tokio::{
        sync::{mpsc, oneshot},
        task::{self, yield_now},
    };

    #[tokio::test]
    async fn calls_share_a_task_up_to_a_bound() {
        let mut calls = Calls::default();
        let (task_tx, mut task_rx) = mpsc::unbounded_channel();
        for _ in 0..=2 * MAX_CALLS_PER_TASK {
            let task_tx = task_tx.clone();
            calls.start_with_others(async move { task_tx.send(task::id()).unwrap() });
        }
        calls.flush();
        let mut tasks = HashSet::new();
        for _ in 0..=2 * MAX_CALLS_PER_TASK {
            tasks.insert(task_rx.recv().await.unwrap());
        }
        assert_eq!(tasks.len(), 3);
    }

    #[tokio::test]
    async fn a_call_that_hangs_or_panics_leaves_the_others_of_its_task_alone() {
        let mut calls = Calls::default();
        let (done_tx, done_rx) = oneshot::channel();
        let (alive_tx, mut alive_rx) = oneshot::channel::<()>();
        calls.start_with_others(async move {
            let _alive_tx = alive_tx;
            pending::<()>().await;
        });
        calls.start_with_others(async { panic!("a call has a bug") });
        calls.start_with_others(async move {
            yield_now().await;
            done_tx.send(()).unwrap();
        });
        calls.flush();
        done_rx.await.unwrap();
        assert_eq!(alive_rx.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        calls.abort();
        alive_rx.await.unwrap_err();
    }

    #[tokio::test]
    async fn a_drain_waits_for_calls_that_have_no_task_yet() {
        let mut calls = Calls::default();
        let (done_tx, mut done_rx) = oneshot::channel();
        let (drained_tx, drained_rx) = oneshot::channel();
        calls.start_with_others(async move { done_tx.send(()).unwrap() });
        assert!(!calls.drain(move || drained_tx.send(()).unwrap()));
        drained_rx.await.unwrap();
        assert_eq!(done_rx.try_recv(), Ok(()));
    }
}
