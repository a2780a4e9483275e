//! The request that a worker stop. A future has no mailbox, and so reads it here.

use super::notice::Notice;
use leasehold_core::sync::lock;
use ractor::RpcReplyPort;
use std::{
    pin::pin,
    sync::{Mutex, OnceLock},
    time::Duration,
};
use tokio::{
    sync::{Notify, futures::Notified, watch},
    time::Instant,
};

#[derive(Default)]
pub(crate) struct Quiesce {
    request: Mutex<Request>,
    /// Is notified when the request is made or taken back.
    change: Notify,
    /// It is made at its first use, because most terms have no wait that reads it.
    halfway: OnceLock<watch::Sender<Option<Instant>>>,
}

#[derive(Default)]
struct Request {
    /// The time that the worker has, while it is asked to stop.
    within: Option<Duration>,
    is_seen: bool,
    /// Whether the work is code under a guard, which a kill cannot drop.
    survives_kill: bool,
    is_killed: bool,
    /// Answered once the worker is known to continue.
    resumed: Option<RpcReplyPort<()>>,
}

impl Request {
    fn show_to_worker(&mut self) -> Option<Duration> {
        if self.is_killed && self.survives_kill {
            return Some(Duration::ZERO);
        }
        self.is_seen |= self.within.is_some();
        self.within
    }

    fn confirm_resume(&mut self) {
        if let Some(resumed) = self.resumed.take() {
            let _ = resumed.send(());
        }
    }
}

impl Quiesce {
    /// Takes a notice for a worker that is a future.
    pub(crate) fn on_notice(&self, notice: Notice) {
        match notice {
            Notice::Quiesce { within, .. } => {
                lock(&self.request).within = Some(within);
                self.change.notify_waiters();
            }
            Notice::Resume { done } => {
                self.resume(done);
                self.change.notify_waiters();
            }
            _ => {}
        }
    }

    /// From now on, a kill counts as a request to stop, because nothing else would end the loop of this work.
    pub(crate) fn set_survives_kill(&self) {
        lock(&self.request).survives_kill = true;
    }

    pub(super) fn on_kill(&self) {
        lock(&self.request).is_killed = true;
        self.change.notify_waiters();
    }

    /// A worker that has seen the request may be ending. It is known to continue only when it next checks for requests.
    fn resume(&self, done: RpcReplyPort<()>) {
        let mut request = lock(&self.request);
        request.within = None;
        if std::mem::take(&mut request.is_seen) {
            request.resumed = Some(done);
        } else {
            let _ = done.send(());
        }
    }

    /// Whether there is a request. Unlike [`is_asked`](Self::is_asked), this does not count as the worker's check.
    pub(crate) fn is_pending(&self) -> bool {
        lock(&self.request).within.is_some()
    }

    pub(crate) fn is_asked(&self) -> bool {
        let mut request = lock(&self.request);
        request.confirm_resume();
        request.show_to_worker().is_some()
    }

    /// Resolves when the request is made or taken back after this call.
    pub(crate) fn next_change(&self) -> Notified<'_> {
        self.change.notified()
    }

    /// Waits for the request, and returns the time that the worker has.
    pub(super) async fn wait(&self) -> Duration {
        lock(&self.request).confirm_resume();
        loop {
            let mut asked = pin!(self.next_change());
            // It is registered before the state is read, so that no request in between is missed.
            asked.as_mut().enable();
            if let Some(within) = lock(&self.request).show_to_worker() {
                return within;
            }
            asked.await;
        }
    }

    /// While a future or an actor is asked to stop: when half of its time for that is over.
    pub(crate) fn halfway(&self) -> &watch::Sender<Option<Instant>> {
        self.halfway.get_or_init(watch::Sender::default)
    }
}
