//! The one deadline of a state machine.

use super::reply::Callback;
use leasehold_core::{
    Moment,
    sync::{AbortOnDrop, spawn_on},
};
use std::time::Duration;
use tokio::runtime::Handle;

/// By default, the task that runs the machine sleeps until [`at`](Self::at) itself, which costs no further task.
#[derive(Debug)]
pub(crate) struct Alarm<T: Copy + Ord = Moment> {
    at: Option<T>,
    ring: Option<Callback<()>>,
    timer: Option<AbortOnDrop>,
}

impl Default for Alarm {
    fn default() -> Self {
        Self { at: None, ring: None, timer: None }
    }
}

impl<T: Copy + Ord> Alarm<T> {
    /// An alarm for an actor, which only a message can wake.
    pub(crate) fn calling(ring: impl Fn() + Send + Sync + 'static) -> Self {
        Self { at: None, ring: Some(Callback::new(move |()| ring())), timer: None }
    }

    pub(crate) const fn at(&self) -> Option<T> {
        self.at
    }

    /// Brings the deadline forward to `at`, which comes after `wait`. An earlier one stays.
    pub(crate) fn set_by(&mut self, at: T, wait: Duration) {
        if self.at.is_none_or(|set| at < set) {
            self.set_on(&Handle::current(), at, wait);
        }
    }

    /// Replaces the deadline by `at`, which comes after `wait`.
    pub(crate) fn set_on(&mut self, runtime: &Handle, at: T, wait: Duration) {
        self.ring_after(runtime, async move { tokio::time::sleep(wait).await });
        self.at = Some(at);
    }

    /// Replaces the deadline by the end of `wait`.
    pub(crate) fn ring_after(&mut self, runtime: &Handle, wait: impl Future<Output = ()> + Send + 'static) {
        self.clear();
        if let Some(ring) = self.ring.clone() {
            let timer = spawn_on(runtime, async move {
                wait.await;
                ring.call(());
            });
            self.timer = Some(timer.into());
        }
    }

    /// Whether the deadline has come. It is then cleared.
    pub(crate) fn take_due(&mut self, now: T) -> bool {
        self.at.take_if(|at| *at <= now).is_some()
    }

    pub(crate) fn clear(&mut self) {
        self.at = None;
        self.timer = None;
    }
}
