//! Runs the tasks of sessions, and keeps watches from panicking when a runtime cancels such a task.
//!
//! `zookeeper-client` 0.11.2 panics if a watch is polled after the task of its session was dropped. A runtime
//! that shuts down drops its tasks while another thread still polls some, so this can happen at any exit.

use leasehold_core::internal::sync::lock;
use spawns_core::{Spawn, Task};
use std::{
    future::poll_fn,
    pin::pin,
    sync::{Arc, Mutex},
    task::Poll,
};
use zookeeper_client::{PersistentWatcher, WatchedEvent};

/// The spawner for the sessions of one link.
#[derive(Default)]
pub(crate) struct SessionTasks {
    /// How many were cancelled. Watches are polled under this lock.
    cancelled: Arc<Mutex<usize>>,
}

/// Counts a task as cancelled when it is dropped, unless it was emptied before.
struct CountOnDrop(Option<Arc<Mutex<usize>>>);

/// Lets watches be polled until the next task is cancelled.
#[derive(Clone)]
pub(crate) struct WatchGuard {
    cancelled: Arc<Mutex<usize>>,
    cancelled_before: usize,
}

impl SessionTasks {
    /// Awaits `connect`, and runs the task that the client spawns in it.
    pub(crate) async fn enter<F: Future>(&self, connect: F) -> F::Output {
        let mut connect = pin!(connect);
        poll_fn(|cx| {
            let _scope = spawns_core::enter(self);
            connect.as_mut().poll(cx)
        })
        .await
    }

    /// Returns a guard for the watches that are requested from now on.
    pub(crate) fn watch_guard(&self) -> WatchGuard {
        WatchGuard { cancelled: self.cancelled.clone(), cancelled_before: *lock(&self.cancelled) }
    }
}

impl Spawn for SessionTasks {
    fn spawn(&self, task: Task) {
        let cancelled = self.cancelled.clone();
        tokio::spawn(async move {
            let mut session = Box::into_pin(task.future);
            // It is declared last, so it is dropped before the session.
            let mut count = CountOnDrop(Some(cancelled));
            session.as_mut().await;
            count.0.take();
        });
    }
}

impl Drop for CountOnDrop {
    fn drop(&mut self) {
        if let Some(cancelled) = &self.0 {
            *lock(cancelled) += 1;
        }
    }
}

impl WatchGuard {
    /// Returns the next event of a watch, or `None` if the task of its session may be gone.
    pub(crate) async fn next(&self, watcher: &mut PersistentWatcher) -> Option<WatchedEvent> {
        let mut event = pin!(watcher.changed());
        poll_fn(|cx| {
            let cancelled = lock(&self.cancelled);
            if *cancelled == self.cancelled_before {
                event.as_mut().poll(cx).map(Some)
            } else {
                Poll::Ready(None)
            }
        })
        .await
    }
}
