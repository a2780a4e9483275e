//! The holder: the worker's parent, for as long as the lock is held.

use crate::{
    holding::renewer::KillOnDrop,
    observe::telemetry,
    term::Term,
    worker::{SpawnedWorker, WorkerFactory},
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

/// How often the grant's end of trust is updated and compared with the clock. Timers stop while the machine is suspended, but
/// trust does not (B03).
const TICK: Duration = Duration::from_millis(250);
/// The time for linked actors that still stop or drain when the work has ended. A lease gives them its ttl.
const WIND_DOWN: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) enum LockHolderMsg {
    /// The lock is lost.
    Gone(Arc<str>),
}

#[cfg(feature = "cluster")]
impl ractor::Message for LockHolderMsg {}

pub(super) struct LockHolderArgs {
    pub(super) lock: SessionLock,
    pub(super) term: Term,
    pub(super) factory: Box<dyn WorkerFactory>,
    pub(super) app: Handle,
    pub(super) report: oneshot::Sender<Report>,
    /// Set if something that the work started has failed.
    pub(super) broke: Arc<OnceLock<Arc<str>>>,
}

pub(super) struct Report {
    pub(super) lost: Option<SessionLost>,
}

pub(super) struct LockHolder {
    // Stored in the handler, not in the state, so that it is dropped with the actor's task, whatever ended it.
    kill_on_drop: KillOnDrop,
}

impl LockHolder {
    pub(super) const fn new(kill_on_drop: KillOnDrop) -> Self {
        Self { kill_on_drop }
    }
}

pub(super) struct Holding {
    args: Option<LockHolderArgs>,
    term: Term,
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for LockHolder {
    type Msg = LockHolderMsg;
    type State = Holding;
    type Arguments = LockHolderArgs;

    async fn pre_start(
        &self,
        me: ActorRef<LockHolderMsg>,
        args: LockHolderArgs,
    ) -> Result<Holding, ActorProcessingErr> {
        let term = args.term.clone();
        term.work.children.supervised_by(me.get_cell());
        let (broke, holder) = (args.broke.clone(), me.clone());
        term.work.children.on_failure(move |why| {
            let _ = broke.set(why);
            holder.stop(None);
        });
        term.claim.on_outranked(move |stale| drop(me.cast(LockHolderMsg::Gone(stale.to_string().into()))));
        Ok(Holding { args: Some(args), term })
    }

    /// The worker is spawned here and not in `pre_start`, which runs even if the holder's own spawn is refused.
    async fn post_start(
        &self,
        me: ActorRef<LockHolderMsg>,
        s: &mut Holding,
    ) -> Result<(), ActorProcessingErr> {
        let Some(LockHolderArgs { lock, term, factory, app, report, .. }) = s.args.take() else {
            return Ok(());
        };
        let SpawnedWorker { cell, join, notify: _ } =
            match factory.spawn_worker(term.clone(), me.get_cell(), &app) {
                Ok(spawned) => spawned,
                Err(error) => {
                    self.kill_on_drop.fill(None);
                    return Err(Box::new(error));
                }
            };
        self.kill_on_drop.fill(cell);
        let (end, ending) = watch::channel(false);
        let prover = app.spawn(prove(lock, term.clone(), me.clone(), ending));
        // Spawned outside of the supervision tree, so that the lock is released even if the tree is killed, and not too early.
        app.spawn(async move {
            if let Ok(Ok(worker)) = join.await {
                let _ = worker.await;
            }
            join_children(&term).await;
            let _ = end.send(true);
            let lost = give_back(prover).await;
            let _ = report.send(Report { lost });
            me.stop(None);
        });
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<LockHolderMsg>,
        LockHolderMsg::Gone(why): LockHolderMsg,
        s: &mut Holding,
    ) -> Result<(), ActorProcessingErr> {
        // First the grant, so that all checks fail; then the tasks; then the worker, which ends with this actor (I5).
        let cause = LostCause::SessionEnded(why);
        s.term.claim.grant.end(cause.clone());
        s.term.work.children.abort();
        let claim = s.term.claim.grant.claim();
        Err(Box::new(Lost { name: claim.name.clone(), fence: claim.fence, cause }))
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<LockHolderMsg>,
        event: SupervisionEvent,
        _: &mut Holding,
    ) -> Result<(), ActorProcessingErr> {
        // The joiner notices the worker's end, and other actors report their own failures. The state may own running tasks, so it must
        // not be kept here.
        drop(event);
        Ok(())
    }
}

async fn join_children(term: &Term) {
    let mut joined = pin!(term.work.join());
    if timeout(WIND_DOWN, &mut joined).await.is_err() {
        term.work.children.abort();
        joined.await;
    }
    if let Some(actor) = term.work.children.interrupted_descendant() {
        telemetry::descendant_interrupted(term.claim.grant.claim(), &actor);
    }
}

/// Owns the lock, and proves it until asked to end. Returns the lock if it was held all the time.
async fn prove(
    lock: SessionLock,
    term: Term,
    holder: ActorRef<LockHolderMsg>,
    mut ending: watch::Receiver<bool>,
) -> Result<SessionLock, SessionLost> {
    let _reports_its_end = ReportEnd(holder.clone());
    let lost = {
        let mut losing = pin!(lock.lost());
        let mut ticks = interval(TICK);
        loop {
            tokio::select! {
                _ = ending.wait_for(|end| *end) => break None,
                lost = &mut losing => break Some(lost),
                _ = ticks.tick() => match lock.check() {
                    Ok(()) => term.claim.grant.extend(lock.trusted_until()),
                    Err(lost) => break Some(lost),
                },
            }
        }
    };
    let Some(lost) = lost else { return Ok(lock) };
    // Every check in this process fails at once, whatever the holder is doing.
    term.claim.grant.end(LostCause::SessionEnded(lost.to_string().into()));
    let _ = holder.cast(LockHolderMsg::Gone(lost.to_string().into()));
    // The connection stays open while the worker may still run, because the server may not have released the lock yet (I6).
    let _ = ending.wait_for(|end| *end).await;
    drop(lock);
    Err(lost)
}

/// Reports the end of the prover to the holder: without proofs, the work must end.
struct ReportEnd(ActorRef<LockHolderMsg>);

impl Drop for ReportEnd {
    fn drop(&mut self) {
        // This has no effect after the worker's end, or after a reported loss.
        let _ = self.0.cast(LockHolderMsg::Gone("the task that checks the session has ended".into()));
    }
}

/// A release normally takes much less than this.
const RELEASE_WITHIN: Duration = Duration::from_secs(10);

async fn give_back(prover: JoinHandle<Result<SessionLock, SessionLost>>) -> Option<SessionLost> {
    match prover.await {
        Ok(Ok(lock)) => timeout(RELEASE_WITHIN, lock.release()).await.ok().and_then(Result::err),
        Ok(Err(lost)) => Some(lost),
        // The runtime is shutting down, which closes the connection.
        Err(_) => None,
    }
}
