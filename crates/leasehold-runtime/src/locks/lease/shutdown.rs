//! Decides when a node's shutdown stops a hold: at once, or after the hold's [`Owner`] no longer needs it.
//!
//! A *hold* is one use of a lease. Work that is winding down may still need one, for example for a last
//! flush. Such holds stay allowed while their owner needs them, but no later than [`StopPlan::hold_until`].

use crate::{
    node::{context::Context, stop_plan::StopPlan},
    term::{ElectedWorker, WorkState},
};
use leasehold_core::Grant;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};

/// How often the owner's term is polled during a shutdown. A [`Grant`] does not signal its end.
const TERM_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The work on whose behalf a hold is made.
#[derive(Debug, Clone)]
pub(super) struct Owner {
    /// The elected worker that created the `Lease`.
    pub(super) worker: Option<ElectedWorker>,
    /// The term that was passed to `Lease::for_term`.
    pub(super) term: Option<Grant>,
    /// Whether the caller may be a request handler of the application's server, and so may take leases while
    /// that server drains. Handlers cannot be distinguished from other tasks.
    pub(super) may_be_request: bool,
}

impl Owner {
    /// Returns the owner for a `Lease` that the current task creates.
    pub(super) fn current(ctx: &Context) -> Self {
        let worker = ElectedWorker::current(ctx.root.get_id());
        Self { may_be_request: worker.is_none(), worker, term: None }
    }

    fn has_valid_term(&self) -> bool {
        self.term.as_ref().is_some_and(|term| term.check().is_ok())
    }

    /// Returns whether the owner is still allowed to hold leases during a shutdown.
    fn may_hold(&self, ctx: &Context) -> bool {
        self.has_valid_term()
            || (self.may_be_request && *ctx.is_draining.borrow())
            || self.worker.as_ref().is_some_and(ElectedWorker::may_hold)
    }

    /// Waits until each of the conditions in [`Self::may_hold`] has ceased to apply.
    async fn wait_until_refused(&self, ctx: &Context) {
        if self.may_be_request {
            ctx.wait_until_drained().await;
        }
        while self.has_valid_term() {
            sleep(TERM_POLL_INTERVAL).await;
        }
        if let Some(worker) = &self.worker {
            worker.wait_until_refused().await;
        }
    }
}

/// Tells one hold when the shutdown of its node applies to it.
pub(super) struct ShutdownWatch {
    /// The deadlines of the shutdown, or `None` until one begins.
    plan_rx: watch::Receiver<Option<StopPlan>>,
    /// Whether a shutdown stops the hold. Otherwise it only waits for it.
    obeys_shutdown: bool,
    /// Whether a shutdown has begun that has not reached the hold yet.
    is_pending: bool,
    pub(super) owner: Owner,
    /// The state of the hold's work. `None` until the lease is granted.
    pub(super) work: Option<Arc<WorkState>>,
}

impl ShutdownWatch {
    /// Subscribes to the shutdown. If one has begun and refuses the hold, calls [`Self::on_abandoned`] and
    /// returns `None`.
    pub(super) fn open(ctx: &Context, owner: Owner, obeys_shutdown: bool) -> Option<Self> {
        let mut plan_rx = ctx.stop_holds.subscribe();
        let plan = *plan_rx.borrow_and_update();
        let is_allowed = plan.is_none_or(|plan| owner.may_hold(ctx) && Instant::now() < plan.hold_until);
        let is_pending = obeys_shutdown && plan.is_some();
        let this = Self { plan_rx, obeys_shutdown, is_pending, owner, work: None };
        if !is_allowed {
            this.on_abandoned();
            return None;
        }
        Some(this)
    }

    /// Handles a hold that ends before its work has begun. Past the shutdown's deadline for holds, the owning
    /// worker is told, because one of its calls may have been cut off.
    pub(super) fn on_abandoned(&self) {
        let is_past_hold_deadline =
            self.plan_rx.borrow().is_some_and(|plan| Instant::now() >= plan.hold_until);
        if is_past_hold_deadline && let Some(worker) = &self.owner.worker {
            worker.on_hold_refused();
        }
    }

    /// Resolves when a shutdown reaches the hold, with the time that its work has to finish. Returns `None`
    /// once the node has ended. Cancel safe.
    ///
    /// If the work is already running when the shutdown begins, this clears [`Owner::may_be_request`].
    pub(super) async fn next(&mut self, ctx: &Context) -> Option<Duration> {
        while !self.is_pending {
            // Created before the checks, so that no change after them is missed.
            let change = ctx.wake_holds.notified();
            if !ctx.is_alive() {
                return None;
            }
            if self.obeys_shutdown && self.plan_rx.has_changed().unwrap_or(false) {
                self.on_new_plan();
            } else {
                change.await;
            }
        }
        // Boxed, to keep the future of an idle hold small.
        let plan = Box::pin(self.wait_for_owner(ctx)).await?;
        self.is_pending = false;
        let worker_deadline = self.owner.worker.as_ref().and_then(ElectedWorker::deadline);
        let work_until = worker_deadline.map_or(plan.work_until, |deadline| deadline.min(plan.work_until));
        Some(work_until - Instant::now())
    }

    fn on_new_plan(&mut self) {
        self.is_pending = true;
        // Running work is asked to stop without waiting for the drain, because the draining server may be
        // waiting for that work. It is only asked earlier: the deadline for finishing does not change.
        if self.work.as_ref().is_some_and(|work| work.has_begun()) {
            self.owner.may_be_request = false;
        }
    }

    /// Waits until the owner may no longer hold leases, or the deadline for holds has passed. Returns the
    /// latest plan, because the plan can change meanwhile, or `None` if the node ends first.
    async fn wait_for_owner(&mut self, ctx: &Context) -> Option<StopPlan> {
        loop {
            let plan = self.plan_rx.borrow_and_update().expect("a shutdown has begun");
            tokio::select! {
                biased;
                _ = ctx.root.wait(None) => return None,
                Ok(()) = self.plan_rx.changed() => {}
                () = self.owner.wait_until_refused(ctx) => return Some(plan),
                () = sleep_until(plan.hold_until) => return Some(plan),
            }
        }
    }
}
