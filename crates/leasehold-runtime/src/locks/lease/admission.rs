//! Starts a hold at once, or lets it wait in the node's backlog while the store is saturated.
//!
//! A *hold* is one use of a lease, and normally runs in a background task. Under overload, most callers give
//! up in the backlog, so a hold has no task there. The caller's own future watches the deadline and the
//! shutdown. The backlog spawns the task, so a caller that is not polled does not delay other callers.
//!
//! The *backlog* is for all leases of the node. It is distinct from the *queue*, in which admitted callers
//! wait for one lease.

use super::{
    handle::HoldHandle,
    inbox::sleep_until,
    pending::PendingHold,
    request::Abandoned,
    shutdown::ShutdownWatch,
    telemetry::HoldTelemetry,
    wait::{Step, Wait},
};
use crate::{
    client::admission::BacklogEntry,
    node::{context::Context, error::HoldError, queue::Progress},
    observe::measurement::{Measurement, Meters},
};
use futures_util::future::{BoxFuture, Either};
use leasehold_core::{Defeat, Obstacle, StoreError, StoreErrorKind, Verb, internal::sync::lock};
use std::{
    future::{Ready, poll_fn, ready},
    pin::pin,
    sync::{Arc, Mutex},
};
use tokio::sync::oneshot;

/// Resolves when the task of a hold has been spawned. It allocates only for a hold in the backlog.
pub(super) type StartFuture =
    Either<Ready<Result<HoldHandle, HoldError>>, BoxFuture<'static, Result<HoldHandle, HoldError>>>;

/// Spawns the task of `hold`, or adds the hold to the backlog. Fails if the node has stopped.
pub(super) fn start(hold: PendingHold, needs_admission: bool) -> Result<StartFuture, HoldError> {
    let ctx = hold.node.context();
    let stopped = || Abandoned::Stopped.into_error(hold.choice.name.clone()).with_begun(false);
    let is_admitted = !needs_admission || ctx.store.admission().try_admit(|| hold.makes_request());
    if is_admitted {
        let inbox = hold.open_inbox().ok_or_else(stopped)?;
        return Ok(Either::Left(ready(Ok(hold.spawn(inbox, None)))));
    }
    let shutdown = ShutdownWatch::open(ctx, hold.owner.clone(), hold.obeys_shutdown).ok_or_else(stopped)?;
    let mut backlogged = BackloggedHold::enqueue(hold, shutdown);
    // An `async fn` that took the hold by value would keep two copies of it.
    Ok(Either::Right(Box::pin(async move {
        let outcome = backlogged.wait().await;
        backlogged.finish(outcome)
    })))
}

/// The caller's end of a hold in the backlog. Dropping it cancels the wait.
struct BackloggedHold {
    /// This field is dropped first, so that the caller's work is never dropped under the backlog's lock.
    entry: BacklogEntry,
    /// The backlog takes the hold out when it spawns the task.
    pending: Arc<Mutex<Option<PendingHold>>>,
    handle_rx: oneshot::Receiver<HoldHandle>,
    ctx: Context,
    shutdown: ShutdownWatch,
    /// A copy of the hold's wait, which is out of reach once the hold is admitted.
    wait: Wait,
    _count: BacklogCount,
}

/// Counts one caller in the gauge of the backlog until it is dropped.
struct BacklogCount(Meters);

impl BacklogCount {
    fn new(ctx: &Context) -> Self {
        ctx.meters.record(&Measurement::AdmissionBacklog { change: 1 });
        Self(ctx.meters.clone())
    }
}

impl Drop for BacklogCount {
    fn drop(&mut self) {
        self.0.record(&Measurement::AdmissionBacklog { change: -1 });
    }
}

/// Why a caller has stopped waiting in the backlog.
enum WaitOutcome {
    Started(HoldHandle),
    TimedOut,
    Stopped,
}

impl BackloggedHold {
    /// Reports the beginning of the hold, and adds it to the backlog.
    fn enqueue(mut hold: PendingHold, shutdown: ShutdownWatch) -> Self {
        let ctx = hold.node.context().clone();
        // Enter the node's runtime, because observers may need one and the caller may run on another
        // executor.
        let runtime_guard = ctx.internal_runtime.enter();
        let access = hold.demand.access;
        hold.telemetry = Some(HoldTelemetry::begin(&ctx, &hold.choice, access, &mut hold.options));
        let count = BacklogCount::new(&ctx);
        drop(runtime_guard);
        // A shutdown must wait for a hold that was declared with `Lease::for_term`. The term may belong to
        // another node, so register the hold itself with this node.
        let shutdown_blocker = hold.owner.term.is_some().then(|| ctx.running_holds.subscribe());
        let wait = hold.wait;
        let lane = hold.options.lane;
        let queue = hold.wait.joins_queue().then(|| hold.choice.roster.clone());
        let pending = Arc::new(Mutex::new(Some(hold)));
        let (handle_tx, handle_rx) = oneshot::channel();
        // The callback returns whether the hold was started and its handle delivered.
        let on_admission = Box::new({
            let pending = pending.clone();
            move || {
                let _shutdown_blocker = shutdown_blocker;
                // The handle is sent under this lock, so the caller finds either the hold or its handle.
                let mut slot = lock(&pending);
                if handle_tx.is_closed() {
                    return false;
                }
                let Some(handle) = try_spawn(&mut slot) else { return false };
                handle_tx.send(handle).is_ok()
            }
        });
        let entry = ctx.store.admission().enqueue(&ctx.internal_runtime, lane, queue, on_admission);
        Self { entry, pending, handle_rx, ctx, shutdown, wait, _count: count }
    }

    /// Waits with the timers of the node's runtime, because the caller may run on another executor.
    async fn wait(&mut self) -> WaitOutcome {
        let runtime = self.ctx.internal_runtime.clone();
        let mut waiting = pin!(self.wait_for_admission());
        poll_fn(|context| {
            let _entered = runtime.enter();
            waiting.as_mut().poll(context)
        })
        .await
    }

    /// Returns the handle of the hold's task. After a timeout or a shutdown, removes the hold from the backlog
    /// and returns the caller's error.
    fn finish(mut self, outcome: WaitOutcome) -> Result<HoldHandle, HoldError> {
        if let WaitOutcome::Started(handle) = outcome {
            return Ok(handle);
        }
        drop(self.entry);
        let Some(mut hold) = lock(&self.pending).take() else {
            // The admission has won the race. The task observes the same deadline and the same shutdown.
            return Ok(self.handle_rx.try_recv().expect("the handle is sent while `pending` is locked"));
        };
        let abandoned = if matches!(outcome, WaitOutcome::TimedOut) {
            Abandoned::Defeat(not_admitted(&hold))
        } else {
            self.shutdown.on_abandoned();
            Abandoned::Stopped
        };
        if let Some(telemetry) = &mut hold.telemetry {
            telemetry.measure_wait(Some(&abandoned));
            if let Some(span) = &mut telemetry.wait_span {
                span.on_abandoned(&self.ctx, &hold.choice, &abandoned);
            }
        }
        Err(abandoned.into_error(hold.choice.name).with_begun(false))
    }

    /// Waits for admission, a shutdown or the end of the wait.
    async fn wait_for_admission(&mut self) -> WaitOutcome {
        loop {
            let now = self.ctx.now();
            self.wait.set_lane_age(now, self.entry.lane_age());
            let wake_at = match self.wait.step(now, Progress::default()) {
                Step::Continue(wake_at) => wake_at,
                Step::Overtime => {
                    // An exclusive caller will now send its own request, so it must be admitted separately
                    // from the others that queue for the lease.
                    if !self.wait.access().is_shared() {
                        self.entry.leave_queue();
                    }
                    continue;
                }
                Step::GiveUp => return WaitOutcome::TimedOut,
            };
            return tokio::select! {
                biased;
                result = &mut self.handle_rx => match result {
                    Ok(handle) => WaitOutcome::Started(handle),
                    // The backlog dropped the sender without starting the hold: see `try_spawn`.
                    Err(_) if self.wait.is_too_late_to_admit(self.ctx.now()) => WaitOutcome::TimedOut,
                    Err(_) => WaitOutcome::Stopped,
                },
                // This comes before all timers, because they panic once the node's runtime has shut down.
                _ = self.ctx.root.wait(None) => WaitOutcome::Stopped,
                _ = self.shutdown.next(&self.ctx) => WaitOutcome::Stopped,
                () = sleep_until(&self.ctx, wake_at) => continue,
            };
        }
    }
}

/// Spawns the task of an admitted hold. If it has timed out or the node refuses it, the hold stays in
/// `pending`.
fn try_spawn(pending: &mut Option<PendingHold>) -> Option<HoldHandle> {
    let hold = pending.as_ref()?;
    if hold.wait.is_too_late_to_admit(hold.node.context().now()) {
        return None;
    }
    let inbox = hold.open_inbox()?;
    // On busy processors, the task begins long after the reservation of its admission has expired.
    let unsent = hold.makes_request().then(|| hold.node.context().store.admission().count_unsent());
    Some(pending.take()?.spawn(inbox, unsent))
}

/// Builds the failure of a hold that timed out in the backlog. No request was sent, so its outcome is not
/// marked as unknown.
fn not_admitted(hold: &PendingHold) -> Defeat {
    let ctx = hold.node.context();
    let kind = StoreErrorKind::TimedOut(ctx.now().since(hold.options.begun));
    let error = StoreError::new(kind, Verb::Acquire, ctx.store.address());
    let error =
        ctx.store.explain_timeout(error.on(&hold.choice.name).with_unknown(false).because(NotAdmitted));
    if hold.demand.is_try() {
        Defeat::Store(error)
    } else {
        Defeat::TimedOut { last: Some(Obstacle::Store(error)) }
    }
}

/// The source of the timeout error that [`not_admitted`] builds.
#[derive(Debug, thiserror::Error)]
#[error("the request was never sent, because the store does not keep up with those of this node")]
struct NotAdmitted;
