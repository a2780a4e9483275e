//! A resettable timer for the next deadline of a state machine.

use super::reply::Callback;
use leasehold_core::{
    Moment,
    internal::sync::{AbortOnDrop, spawn_on},
};
use std::time::Duration;
use tokio::runtime::Handle;

/// A timer with at most one deadline. `T` is a point in time on the owner's clock. The alarm cannot read that
/// clock, so the setters also take the delay until the deadline.
///
/// A default alarm only stores the deadline, and its owner sleeps until [`at`](Self::at), which saves a task.
/// An alarm made by [`with_callback`](Self::with_callback) spawns a timer task.
#[derive(Debug)]
pub(crate) struct Alarm<T: Copy + Ord = Moment> {
    at: Option<T>,
    /// Called at the deadline. `None` if the owner does its own sleeping.
    callback: Option<Callback<()>>,
    /// The task that sleeps and then calls `callback`.
    timer: Option<AbortOnDrop>,
}

impl Default for Alarm {
    fn default() -> Self {
        Self { at: None, callback: None, timer: None }
    }
}

impl<T: Copy + Ord> Alarm<T> {
    /// Creates an alarm that calls `callback` at the deadline. Actors need this, because only a message can
    /// wake them.
    pub(crate) fn with_callback(callback: impl Fn() + Send + Sync + 'static) -> Self {
        Self { at: None, callback: Some(Callback::new(move |()| callback())), timer: None }
    }

    pub(crate) const fn at(&self) -> Option<T> {
        self.at
    }

    /// Sets the deadline to `at`, which is `delay` from now, unless an earlier deadline is set.
    pub(crate) fn set_if_earlier(&mut self, at: T, delay: Duration) {
        if self.at.is_none_or(|current| at < current) {
            self.set_on(&Handle::current(), at, delay);
        }
    }

    /// Replaces the deadline with `at`, which is `delay` from now. The timer runs on `runtime`.
    pub(crate) fn set_on(&mut self, runtime: &Handle, at: T, delay: Duration) {
        self.ring_after(runtime, async move { tokio::time::sleep(delay).await });
        self.at = Some(at);
    }

    /// Like [`Self::set_on`], but asks for the delay only if the alarm has a timer of its own.
    pub(crate) fn set_lazily(&mut self, runtime: &Handle, at: T, delay: impl FnOnce() -> Duration) {
        if self.callback.is_some() {
            self.set_on(runtime, at, delay());
        }
        self.at = Some(at);
    }

    /// Clears the deadline, and calls the callback when `trigger` completes. If there is no callback,
    /// `trigger` is dropped without being polled.
    pub(crate) fn ring_after(
        &mut self,
        runtime: &Handle,
        trigger: impl Future<Output = ()> + Send + 'static,
    ) {
        self.clear();
        if let Some(callback) = self.callback.clone() {
            let timer = spawn_on(runtime, async move {
                trigger.await;
                callback.call(());
            });
            self.timer = Some(timer.into());
        }
    }

    /// Clears the deadline if it has passed, and returns whether it had.
    pub(crate) fn take_due(&mut self, now: T) -> bool {
        self.at.take_if(|at| *at <= now).is_some()
    }

    /// Removes the deadline, and cancels the timer task.
    pub(crate) fn clear(&mut self) {
        self.at = None;
        self.timer = None;
    }
}
