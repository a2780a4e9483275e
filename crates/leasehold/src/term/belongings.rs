//! What a worker has started, and what therefore ends with its term: tasks, blocking calls and actors.

mod supervisor;

use super::panic_text;
use crate::support::reply::Callback;
use futures_util::FutureExt;
use ractor::{Actor, ActorCell, ActorRef, ActorRuntime, ActorStatus, SpawnErr};
use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};
use supervisor::Supervisor;
use tokio::{runtime::Handle, sync::oneshot, task::JoinSet};

/// What a worker has started in its term. It ends with the term, and is joined before the lease is released
/// (I6).
pub(crate) struct Belongings {
    app: Handle,
    started: Mutex<Started>,
    /// The parent of the actors. They end whenever renewal ends (I5).
    supervisor: OnceLock<ActorCell>,
    // Shared with the tasks, which must not keep the scope alive.
    panicked: Arc<OnceLock<Callback<Arc<str>>>>,
}

#[derive(Default)]
struct Started {
    tasks: JoinSet<()>,
    actors: Vec<ActorCell>,
    closed: bool,
}

/// The result of a blocking call, or its panic.
pub(super) type Called<T> = Result<T, Box<dyn Any + Send>>;

impl Belongings {
    pub(super) fn new(app: Handle) -> Self {
        Self { app, started: Mutex::default(), supervisor: OnceLock::new(), panicked: Arc::default() }
    }

    pub(crate) fn supervised_by(&self, supervisor: ActorCell) {
        let _ = self.supervisor.set(supervisor);
    }

    pub(crate) fn on_panic(&self, callback: impl Fn(Arc<str>) + Send + Sync + 'static) {
        let _ = self.panicked.set(Callback::new(callback));
    }

    /// Reports a failure in the term that would otherwise go unnoticed.
    pub(crate) fn broke(&self, why: Arc<str>) {
        if let Some(callback) = self.panicked.get() {
            callback.call(why);
        }
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let Some(mut started) = self.open() else { return };
        let panicked = self.panicked.clone();
        let watched = async move {
            let Err(panic) = AssertUnwindSafe(task).catch_unwind().await else { return };
            if let Some(callback) = panicked.get() {
                callback.call(panic_text("a task of the term", &*panic));
            }
        };
        started.tasks.spawn_on(watched, &self.app);
    }

    /// `None` once the term is over.
    pub(super) fn spawn_blocking<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> Option<oneshot::Receiver<Called<T>>> {
        let (done, called) = oneshot::channel();
        let panicked = self.panicked.clone();
        let call = move || {
            let Err(Err(panic)) = done.send(catch_unwind(AssertUnwindSafe(call))) else { return };
            // The caller no longer waits for the result.
            if let Some(callback) = panicked.get() {
                callback.call(panic_text("a blocking call of the term", &*panic));
            }
        };
        self.open()?.tasks.spawn_blocking_on(call, &self.app);
        Some(called)
    }

    /// Fails once the term is over.
    pub(super) fn spawn_actor<A: Actor>(
        &self,
        actor: A,
        args: A::Arguments,
    ) -> Result<ActorRef<A::Msg>, SpawnErr> {
        let Some(mut started) = self.open() else {
            return Err(SpawnErr::StartupFailed(Box::new(TermIsOver)));
        };
        let _on_app = self.app.enter();
        let supervisor = match self.supervisor.get() {
            Some(renewer) => renewer,
            None => {
                let (supervisor, _) =
                    ActorRuntime::spawn_instant(None, Supervisor(self.panicked.clone()), ())?;
                started.actors.push(supervisor.get_cell());
                self.supervisor.get_or_init(|| supervisor.get_cell())
            }
        };
        // Under the lock, so that the end of the term either prevents the start or kills the actor.
        let (actor, _) = ActorRuntime::spawn_linked_instant(None, actor, args, supervisor.clone())?;
        started.actors.push(actor.get_cell());
        Ok(actor)
    }

    /// The tasks and actors, without those that have ended; `None` once the term is over.
    fn open(&self) -> Option<MutexGuard<'_, Started>> {
        let mut started = self.lock();
        if started.closed {
            return None;
        }
        while started.tasks.try_join_next().is_some() {}
        started.actors.retain(|actor| actor.get_status() != ActorStatus::Stopped);
        Some(started)
    }

    /// Ends everything at its next `.await`, and prevents new starts.
    pub(super) fn end(&self) {
        let mut started = self.lock();
        started.closed = true;
        started.tasks.abort_all();
        started.actors.iter().for_each(ActorCell::kill);
    }

    /// Ends everything, and waits for it. Blocking calls cannot be ended, so this waits until they return.
    pub(super) async fn join(&self) {
        self.end();
        let Started { mut tasks, actors, .. } = std::mem::replace(&mut *self.lock(), Started::closed());
        while tasks.join_next().await.is_some() {}
        for actor in actors {
            let _ = actor.wait(None).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Started> {
        // Every change under this lock leaves consistent values.
        self.started.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Started {
    fn closed() -> Self {
        Self { closed: true, ..Self::default() }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the term is over, so nothing can be started in it")]
struct TermIsOver;
