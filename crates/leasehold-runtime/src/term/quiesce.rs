//! The state behind `Term::quiescing`. A worker that is a future has no mailbox for notices, so it reads the
//! request to stop from here.
//!
//! To *quiesce* is to finish the current work and return. A `Resume` notice withdraws the request, and must
//! be confirmed. A worker that has seen the request may already be returning, so the confirmation then waits
//! until the worker checks for a request again, which shows that it continues.

use super::notice::Notice;
use leasehold_core::internal::sync::lock;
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

/// A request to stop, which can be made, withdrawn and awaited.
#[derive(Default)]
pub(crate) struct Quiesce {
    request: Mutex<Request>,
    /// Notified when the request is made or withdrawn, and when the work is killed.
    change: Notify,
    /// See [`Self::halfway`]. Created on first use, because most terms never need it.
    halfway: OnceLock<watch::Sender<Option<Instant>>>,
}

/// The current request to stop, if any, and what the worker knows of it.
#[derive(Default)]
struct Request {
    /// The time that the worker has to stop, or `None` if it is not asked to.
    within: Option<Duration>,
    /// Whether the worker has seen the current request.
    is_seen: bool,
    /// Whether a part of the worker has ended because of the request, which then cannot be withdrawn.
    is_accepted: bool,
    /// Whether the work is the user's own code that holds a lease guard, so that a kill cannot drop it.
    survives_kill: bool,
    is_killed: bool,
    /// Answered once the worker is known to continue.
    resumed_tx: Option<RpcReplyPort<()>>,
}

impl Request {
    /// Returns the time that the worker has to stop, or `None` if it is not asked to, and marks the request
    /// as seen. Work that has survived a kill gets no time.
    fn observe(&mut self) -> Option<Duration> {
        if self.is_killed && self.survives_kill {
            return Some(Duration::ZERO);
        }
        self.is_seen |= self.within.is_some();
        self.within
    }

    fn confirm_resume(&mut self) {
        if !self.is_accepted
            && let Some(resumed_tx) = self.resumed_tx.take()
        {
            let _ = resumed_tx.send(());
        }
    }
}

impl Quiesce {
    /// Applies a `Quiesce` or `Resume` notice, and ignores all others.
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

    /// Makes a kill count as a request to stop. Code under a guard cannot be dropped, so nothing else would
    /// end its loop.
    pub(crate) fn set_survives_kill(&self) {
        lock(&self.request).survives_kill = true;
    }

    /// Records the kill, and wakes any work that survives it.
    pub(super) fn on_kill(&self) {
        lock(&self.request).is_killed = true;
        self.change.notify_waiters();
    }

    /// Withdraws the request. A worker that has already seen it may be ending, so `done` is then answered
    /// only when the worker checks for a request again.
    fn resume(&self, done: RpcReplyPort<()>) {
        let mut request = lock(&self.request);
        if request.is_accepted {
            // The holder waits for the worker's end instead.
            request.resumed_tx = Some(done);
            return;
        }
        request.within = None;
        let was_seen = std::mem::take(&mut request.is_seen);
        if was_seen {
            request.resumed_tx = Some(done);
        } else {
            let _ = done.send(());
        }
    }

    /// Returns whether there is a request. Unlike [`is_asked`](Self::is_asked), this does not mark it as
    /// seen.
    pub(crate) fn is_pending(&self) -> bool {
        lock(&self.request).within.is_some()
    }

    /// Returns whether there is a request, on behalf of the worker. This marks the request as seen, and
    /// confirms a pending resume. For work that survives a kill, the kill counts as a request.
    pub(crate) fn is_asked(&self) -> bool {
        let mut request = lock(&self.request);
        request.confirm_resume();
        request.observe().is_some()
    }

    /// Like [`is_asked`](Self::is_asked), for one part of a worker, which ends if the result is `true`.
    ///
    /// The parts must end or go on together. So the request is then final. And one that another part has seen
    /// still counts after its withdrawal, because that part may have ended. Under guards, each part has an owner
    /// that starts it again.
    pub(crate) fn accept(&self) -> bool {
        let mut request = lock(&self.request);
        if request.survives_kill {
            request.confirm_resume();
            return request.observe().is_some();
        }
        if request.resumed_tx.is_some() {
            request.within.get_or_insert(Duration::ZERO);
            self.change.notify_waiters();
        }
        request.is_accepted = request.observe().is_some();
        request.is_accepted
    }

    /// Returns a future that resolves when the request is next made or withdrawn, or the work is killed.
    pub(crate) fn next_change(&self) -> Notified<'_> {
        self.change.notified()
    }

    /// Confirms a pending resume, waits for a request, and marks it as seen. Returns the time that the worker
    /// has to stop.
    pub(super) async fn wait(&self) -> Duration {
        lock(&self.request).confirm_resume();
        loop {
            let mut notification = pin!(self.next_change());
            // Register before reading the state, so that a request in between is not missed.
            notification.as_mut().enable();
            if let Some(within) = lock(&self.request).observe() {
                return within;
            }
            notification.await;
        }
    }

    /// Returns a channel with the midpoint of the worker's stop timeout, or `None` while no stop is
    /// requested. It is set for actors as well as for futures.
    pub(crate) fn halfway(&self) -> &watch::Sender<Option<Instant>> {
        self.halfway.get_or_init(watch::Sender::default)
    }
}
