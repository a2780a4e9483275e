//! The one deadline of a state machine.

use super::reply::Callback;
use crate::context::Context;
use leasehold_core::Moment;
use tokio::task::AbortHandle;

/// By default, the task that runs the machine sleeps until [`at`](Self::at) itself, which costs no further task.
#[derive(Debug, Default)]
pub(crate) struct Alarm {
    at: Option<Moment>,
    ring: Option<Callback<()>>,
    timer: Option<AbortHandle>,
}

impl Alarm {
    /// An alarm for an actor, which only a message can wake.
    pub(crate) fn calling(ring: impl Fn() + Send + Sync + 'static) -> Self {
        Self { at: None, ring: Some(Callback::new(move |()| ring())), timer: None }
    }

    pub(crate) const fn at(&self) -> Option<Moment> {
        self.at
    }

    /// Replaces the deadline.
    pub(crate) fn set(&mut self, ctx: &Context, at: Moment) {
        self.clear();
        self.at = Some(at);
        if let Some(ring) = self.ring.clone() {
            let wait = ctx.until(at);
            let timer = ctx.own.spawn(async move {
                tokio::time::sleep(wait).await;
                ring.call(());
            });
            self.timer = Some(timer.abort_handle());
        }
    }

    /// Whether the deadline has come. It is then cleared.
    pub(crate) fn take_due(&mut self, now: Moment) -> bool {
        self.at.take_if(|at| *at <= now).is_some()
    }

    pub(crate) fn clear(&mut self) {
        self.at = None;
        if let Some(timer) = self.timer.take() {
            timer.abort();
        }
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        self.clear();
    }
}
