//! Starts workers without exposing their types to the rest of the crate.
//!
//! The caller is the *renewer*, the actor that keeps the lease alive and supervises the worker. It must never
//! be blocked, so the user's closure that creates a worker is called on the user's runtime, `worker_runtime`.

use super::{
    BeforeWork, LocalWorker, Notice, Worker,
    started::Startup,
    watched::{WorkerArgs, supervised_worker},
};
use crate::{
    support::{reply::Callback, supervision::StartTask},
    term::{Role, Term},
};
use ractor::{Actor, ActorCell, ActorRef, ActorRuntime, SpawnErr};
use std::sync::Arc;
use tokio::runtime::Handle;

/// Starts a worker for each term.
pub(crate) trait WorkerFactory: Send + Sync + 'static {
    /// Starts a worker on `worker_runtime`, usually as the renewer's child; see [`SpawnedWorker::cell`].
    /// Returns before the worker's `pre_start` has run, so that a slow start does not delay renewals.
    fn spawn_worker(
        &self,
        term: Term,
        renewer: ActorCell,
        worker_runtime: &Handle,
    ) -> Result<SpawnedWorker, SpawnErr>;

    /// Returns whether the worker has a startup phase that can take time or fail, as an actor does.
    fn has_startup_phase(&self) -> bool {
        false
    }

    /// Returns the handle by which the current worker is looked up, if the workers are user actors.
    fn local_worker(&self) -> Option<LocalWorker> {
        None
    }
}

/// A worker that has been spawned, but may not have started yet.
pub(crate) struct SpawnedWorker {
    /// The worker's actor, or `None` if it is not the renewer's child and ends with the term's children
    /// instead.
    pub(crate) cell: Option<ActorCell>,
    /// The task that starts the worker, through which its end can be awaited.
    pub(crate) join: StartTask,
    /// Sends a notice to the worker.
    pub(crate) notify: Callback<Notice>,
}

/// Starts an actor as a child of `renewer` on `worker_runtime`, whichever runtime the caller is on.
pub(super) fn spawn_linked_on<A: Actor>(
    actor: A,
    args: A::Arguments,
    renewer: ActorCell,
    worker_runtime: &Handle,
) -> Result<(ActorRef<A::Msg>, StartTask), SpawnErr> {
    let _runtime_guard = worker_runtime.enter();
    ActorRuntime::spawn_linked_instant(None, actor, args, renewer)
}

/// Starts a user's actor for each term.
pub(crate) struct ActorFactory<W: Worker> {
    make: Arc<MakeWorker<W>>,
    before_work: BeforeWork,
    local_worker: LocalWorker,
}

/// The user's closure, which builds the actor and its arguments for a term.
type MakeWorker<W> = dyn Fn(Term) -> (W, <W as Actor>::Arguments) + Send + Sync;

impl<W: Worker> ActorFactory<W> {
    pub(crate) fn new(make: Arc<MakeWorker<W>>, before_work: BeforeWork) -> Self {
        Self { make, before_work, local_worker: LocalWorker::default() }
    }
}

impl<W: Worker> WorkerFactory for ActorFactory<W> {
    fn spawn_worker(
        &self,
        term: Term,
        renewer: ActorCell,
        worker_runtime: &Handle,
    ) -> Result<SpawnedWorker, SpawnErr> {
        let startup = Startup::new(&term, self.local_worker.clone());
        let worker = supervised_worker(&term, startup.clone(), term.work.children.root(Role::Worker));
        let make = self.make.clone();
        let worker_term = term.clone();
        let on_notice = Box::new(|actor: ActorCell, notice| {
            if let Some(message) = W::wanted_notice(notice) {
                let _ = actor.send_message(message);
            }
        });
        let args = WorkerArgs::<W> {
            before_work: self.before_work.clone(),
            make: Box::new(move || make(worker_term)),
            on_notice,
        };
        let (actor, join) = spawn_linked_on(worker, args, renewer, worker_runtime)?;
        let cell = Some(actor.get_cell());
        let notify = move |notice| startup.notify(&term, notice);
        Ok(SpawnedWorker { cell, join, notify: Callback::new(notify) })
    }

    fn has_startup_phase(&self) -> bool {
        true
    }

    fn local_worker(&self) -> Option<LocalWorker> {
        Some(self.local_worker.clone())
    }
}
