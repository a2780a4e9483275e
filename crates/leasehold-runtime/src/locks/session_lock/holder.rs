//! The actor that supervises the worker for as long as a session lock is held.
//!
//! The worker is a child of [`LockHolder`], and so ends with it. Two tasks run outside of that tree:
//!
//! * The *monitor* owns the lock, checks that its session is alive, and reports a loss to the actor.
//! * The *joiner* waits for the worker and its children, and only then releases the lock, so that the next
//!   holder cannot overlap with them.
//!
//! The *worker* runs the user's code. It checks the lock through the *grant* of its [`Term`], which records
//! until when the lock can be trusted. The monitor extends the grant, and ends it on a loss.

use crate::{
    locks::holding::renewer::KillOnDrop,
    observe::telemetry,
    term::{
        Term,
        worker::{SpawnedWorker, WorkerFactory},
    },
};
use leasehold_core::{Lost, LostCause};
use leasehold_postgres_locks::{SessionLock, SessionLost};
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::{
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::{oneshot, watch},
    task::JoinHandle,
    time::{interval, timeout},
};

/// How often the grant's deadline is updated and compared with the clock. One long timer would not do,
/// because timers stop while the machine is suspended, but the deadline still approaches.
const TRUST_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long linked actors may take to stop or drain after the work has ended. A lease uses its ttl as this
/// limit, but a session lock has no ttl.
const WIND_DOWN_TIMEOUT: Duration = Duration::from_secs(10);
/// A backstop for the release, which has a shorter timeout of its own and reports that as a loss.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// A message to [`LockHolder`].
#[derive(Debug)]
pub(super) enum LockHolderMsg {
    /// The lock is lost, for this reason.
    LockLost(Arc<str>),
}

#[cfg(feature = "cluster")]
impl ractor::Message for LockHolderMsg {}

/// The lock, the work to run under it, and where to report the result.
pub(super) struct LockHolderArgs {
    pub(super) lock: SessionLock,
    pub(super) term: Term,
    pub(super) factory: Box<dyn WorkerFactory>,
    /// The runtime on which the user's work runs.
    pub(super) worker_runtime: Handle,
    pub(super) report: oneshot::Sender<Report>,
    /// Receives the cause if a task or an actor that the work started fails.
    pub(super) child_failure: Arc<OnceLock<Arc<str>>>,
}

/// What the joiner tells the caller of `hold` after the release.
pub(super) struct Report {
    /// The loss of the lock, if one was observed.
    pub(super) lost: Option<SessionLost>,
}

/// The actor that supervises the worker, and stops it when the lock is lost.
pub(super) struct LockHolder {
    /// Kills the worker. It is stored here and not in the state, so that it is dropped with the actor's task,
    /// however that ends.
    kill_on_drop: KillOnDrop,
}

impl LockHolder {
    pub(super) const fn new(kill_on_drop: KillOnDrop) -> Self {
        Self { kill_on_drop }
    }
}

/// The state of [`LockHolder`].
pub(super) struct LockHolderState {
    /// Taken by `post_start`.
    args: Option<LockHolderArgs>,
    term: Term,
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for LockHolder {
    type Msg = LockHolderMsg;
    type State = LockHolderState;
    type Arguments = LockHolderArgs;

    async fn pre_start(
        &self,
        me: ActorRef<LockHolderMsg>,
        args: LockHolderArgs,
    ) -> Result<LockHolderState, ActorProcessingErr> {
        let term = args.term.clone();
        term.work.children.supervised_by(me.get_cell());
        let child_failure = args.child_failure.clone();
        let holder = me.clone();
        term.work.children.on_failure(move |reason| {
            let _ = child_failure.set(reason);
            holder.stop(None);
        });
        // If a resource has accepted a higher fencing token, there is a newer holder, so treat the lock as
        // lost.
        term.claim
            .on_outranked(move |stale| drop(me.cast(LockHolderMsg::LockLost(stale.to_string().into()))));
        Ok(LockHolderState { args: Some(args), term })
    }

    /// Spawns the worker, the monitor and the joiner. `pre_start` must not do that, because it runs even if
    /// the holder's own spawn is refused.
    async fn post_start(
        &self,
        me: ActorRef<LockHolderMsg>,
        state: &mut LockHolderState,
    ) -> Result<(), ActorProcessingErr> {
        let Some(LockHolderArgs { lock, term, factory, worker_runtime, report, .. }) = state.args.take()
        else {
            return Ok(());
        };
        let SpawnedWorker { cell, join, notify: _ } =
            match factory.spawn_worker(term.clone(), me.get_cell(), &worker_runtime) {
                Ok(spawned_worker) => spawned_worker,
                Err(error) => {
                    // Tell the guard that there is no worker to kill.
                    self.kill_on_drop.fill(None);
                    return Err(Box::new(error));
                }
            };
        self.kill_on_drop.fill(cell);

        let (joined_tx, joined_rx) = watch::channel(false);
        let monitor = worker_runtime.spawn(monitor_session(lock, term.clone(), me.clone(), joined_rx));
        // The joiner runs outside of the supervision tree, so that it still waits for the worker and releases
        // the lock if the tree is killed.
        worker_runtime.spawn(async move {
            // `join` resolves when the worker has started, and yields the handle of its task.
            if let Ok(Ok(worker)) = join.await {
                let _ = worker.await;
            }
            join_children(&term).await;
            let _ = joined_tx.send(true);
            let lost = release(monitor).await;
            let _ = report.send(Report { lost });
            me.stop(None);
        });
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<LockHolderMsg>,
        LockHolderMsg::LockLost(reason): LockHolderMsg,
        state: &mut LockHolderState,
    ) -> Result<(), ActorProcessingErr> {
        // End the grant first, so that all checks fail, and then abort the tasks. Returning an error stops
        // this actor, and the worker with it.
        let cause = LostCause::SessionEnded(reason);
        state.term.claim.grant.end(cause.clone());
        state.term.work.children.abort();
        let claim = state.term.claim.grant.claim();
        Err(Box::new(Lost::new(claim.name.clone(), claim.fence, cause)))
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<LockHolderMsg>,
        event: SupervisionEvent,
        _: &mut LockHolderState,
    ) -> Result<(), ActorProcessingErr> {
        // The joiner notices the worker's end, and other actors report their own failures. The event may
        // carry the child's state, which may own running tasks, so it must not be kept.
        drop(event);
        Ok(())
    }
}

/// Waits for the tasks and actors of the term, and aborts them after [`WIND_DOWN_TIMEOUT`].
async fn join_children(term: &Term) {
    let mut join = pin!(term.work.join());
    if timeout(WIND_DOWN_TIMEOUT, &mut join).await.is_err() {
        term.work.children.abort();
        join.await;
    }
    if let Some(actor) = term.work.children.interrupted_descendant() {
        telemetry::descendant_interrupted(term.claim.grant.claim(), &actor);
    }
}

/// Checks the lock and extends the grant, until `joined_rx` is set. Returns the lock if it was held all the
/// time. On a loss, ends the grant and tells `holder` at once, but still waits for `joined_rx`.
async fn monitor_session(
    lock: SessionLock,
    term: Term,
    holder: ActorRef<LockHolderMsg>,
    mut joined_rx: watch::Receiver<bool>,
) -> Result<SessionLock, SessionLost> {
    let _report_loss = ReportLossOnDrop(holder.clone());
    let loss = {
        let mut loss_signal = pin!(lock.lost());
        let mut ticks = interval(TRUST_CHECK_INTERVAL);
        loop {
            tokio::select! {
                _ = joined_rx.wait_for(|is_joined| *is_joined) => break None,
                lost = &mut loss_signal => break Some(lost),
                _ = ticks.tick() => match lock.check() {
                    Ok(()) => term.claim.grant.extend(lock.trusted_until()),
                    Err(lost) => break Some(lost),
                },
            }
        }
    };
    let Some(lost) = loss else { return Ok(lock) };

    // End the grant here, so that checks fail at once, even before the actor handles the message.
    let reason: Arc<str> = lost.to_string().into();
    term.claim.grant.end(LostCause::SessionEnded(reason.clone()));
    let _ = holder.cast(LockHolderMsg::LockLost(reason));

    // Keep the connection open while the worker may still run. PostgreSQL may still count the lock as held,
    // and closing would release it too early.
    let _ = joined_rx.wait_for(|is_joined| *is_joined).await;
    drop(lock);
    Err(lost)
}

/// Reports the lock as lost when the monitor ends, because the work must not go on unchecked.
struct ReportLossOnDrop(ActorRef<LockHolderMsg>);

impl Drop for ReportLossOnDrop {
    fn drop(&mut self) {
        // This has no effect after the worker's end, or after a reported loss.
        let _ = self.0.cast(LockHolderMsg::LockLost("the task that checks the session has ended".into()));
    }
}

/// Takes the lock back from the monitor, and releases it. Returns the loss, if there was one.
async fn release(monitor: JoinHandle<Result<SessionLock, SessionLost>>) -> Option<SessionLost> {
    match monitor.await {
        Ok(Ok(lock)) => match timeout(RELEASE_TIMEOUT, lock.release()).await {
            Ok(result) => result.err(),
            // The timeout drops the lock, which closes its connection. No loss was observed.
            Err(_) => None,
        },
        Ok(Err(lost)) => Some(lost),
        // The runtime is shutting down, which closes the connection.
        Err(_) => None,
    }
}
