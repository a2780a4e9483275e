//! What a worker has started, and what therefore ends with its term: tasks, blocking calls and actors.

mod supervisor;

use super::{Supervised, panic_text};
use crate::{
    observe::{
        event::WorkerOutcome,
        telemetry::{self, Origin},
    },
    support::{
        reply::{Callback, Reply},
        supervision::join_actor,
    },
};
use futures_util::FutureExt;
use leasehold_core::sync::lock;
use ractor::{Actor, ActorCell, ActorId, ActorRef, ActorRuntime, SpawnErr};
use std::{
    any::Any,
    collections::HashMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex, MutexGuard, OnceLock},
};
use supervisor::Supervisor;
use tokio::{runtime::Handle, sync::oneshot, task::JoinSet};

/// What a worker has started in its term. It ends with the term, and is joined before the lease is released
/// (I6).
pub(crate) struct Belongings {
    app: Handle,
    shared: Arc<Shared>,
    /// The parent of the actors whose failure ends the term. They end whenever renewal ends (I5).
    renewer: OnceLock<ActorCell>,
    /// Links to the start of the term.
    origin: OnceLock<Origin>,
}

/// Tasks have it only by a weak reference, because it owns them.
#[derive(Default)]
struct Shared {
    started: Mutex<RunningWork>,
    panicked: OnceLock<Callback<Arc<str>>>,
}

#[derive(Default)]
struct RunningWork {
    tasks: JoinSet<()>,
    /// Each is removed when it ends.
    actors: HashMap<ActorId, ActorCell>,
    /// Who is told of the end of each child.
    on_end: HashMap<ActorId, Reply<WorkerOutcome>>,
    supervisor: Option<ActorCell>,
    closed: bool,
}

/// The result of a blocking call, or its panic.
pub(super) type BlockingResult<T> = Result<T, Box<dyn Any + Send>>;

impl Belongings {
    pub(super) fn new(app: Handle) -> Self {
        Self { app, shared: Arc::default(), renewer: OnceLock::new(), origin: OnceLock::new() }
    }

    pub(crate) fn traced_by(&self, origin: Origin) {
        let _ = self.origin.set(origin);
    }

    pub(crate) fn origin(&self) -> &Origin {
        self.origin.get_or_init(Origin::default)
    }

    pub(crate) fn supervised_by(&self, renewer: ActorCell) {
        let _ = self.renewer.set(renewer);
    }

    pub(crate) fn on_panic(&self, callback: impl Fn(Arc<str>) + Send + Sync + 'static) {
        let _ = self.shared.panicked.set(Callback::new(callback));
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let (shared, origin) = (Arc::downgrade(&self.shared), self.origin().or_here());
        // Boxed, because each future around it would have room for another copy.
        let task = Box::pin(task);
        let watched = async move {
            let Err(panic) = AssertUnwindSafe(origin.poll(task)).catch_unwind().await else {
                return;
            };
            if let Some(shared) = shared.upgrade() {
                shared.report_failure(panic_text("a task of the term", &*panic));
            }
        };
        if let Some(mut started) = self.open() {
            started.tasks.spawn_on(watched, &self.app);
        }
    }

    /// `None` once the term is over.
    pub(super) fn spawn_blocking<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> Option<oneshot::Receiver<BlockingResult<T>>> {
        let (done, called) = oneshot::channel();
        let (shared, origin) = (Arc::downgrade(&self.shared), self.origin().or_here());
        let call = move || {
            let returned = catch_unwind(AssertUnwindSafe(|| origin.run(call)));
            // If it cannot be sent, the caller no longer waits for the result.
            if let (Err(Err(panic)), Some(shared)) = (done.send(returned), shared.upgrade()) {
                shared.report_failure(panic_text("a blocking call of the term", &*panic));
            }
        };
        self.open()?.tasks.spawn_blocking_on(call, &self.app);
        Some(called)
    }

    /// Without `on_end`, a failure of the actor ends the term. Fails once the term is over.
    pub(super) fn spawn_actor<A: Actor>(
        &self,
        actor: A,
        args: A::Arguments,
        on_end: Option<Reply<WorkerOutcome>>,
    ) -> Result<ActorRef<A::Msg>, SpawnErr> {
        let Some(mut started) = self.open() else {
            return Err(SpawnErr::StartupFailed(Box::new(TermIsOver)));
        };
        let _on_app = self.app.enter();
        let shared = Arc::downgrade(&self.shared);
        let parent = match self.renewer.get().filter(|_| on_end.is_none()).or(started.supervisor.as_ref()) {
            Some(parent) => parent.clone(),
            None => {
                let supervisor =
                    ActorRuntime::spawn_instant(None, Supervisor(shared.clone()), ())?.0.get_cell();
                started.actors.insert(supervisor.get_id(), supervisor.clone());
                started.supervisor.insert(supervisor).clone()
            }
        };
        let (mut actor, weak) = (Supervised::new(actor, self.origin()), shared.clone());
        if on_end.is_none() {
            actor = actor.on_failure(move |error| {
                if let Some(shared) = weak.upgrade() {
                    shared.report_failure(format!("an actor of the term failed: {error}").into());
                }
            });
        }
        // Under the lock, so that the end of the term either prevents the start or kills the actor.
        let (actor, starting) = ActorRuntime::spawn_linked_instant(None, actor, args, parent)?;
        let id = actor.get_id();
        started.actors.insert(id, actor.get_cell());
        started.on_end.extend(on_end.map(|on_end| (id, on_end)));
        started.tasks.spawn(async move {
            let not_started = join_actor(starting).await;
            let Some(shared) = shared.upgrade() else { return };
            lock(&shared.started).actors.remove(&id);
            // ractor tells a parent only of actors that have started.
            if let Some(why) = not_started
                && !shared.report(id, WorkerOutcome::NotStarted(why.clone()))
            {
                telemetry::actor_not_started(&why);
            }
        });
        Ok(actor)
    }

    /// The tasks and actors, without those that have ended; `None` once the term is over.
    fn open(&self) -> Option<MutexGuard<'_, RunningWork>> {
        let mut started = lock(&self.shared.started);
        if started.closed {
            return None;
        }
        while started.tasks.try_join_next().is_some() {}
        Some(started)
    }

    /// Ends everything at its next `.await`, and prevents new starts.
    pub(super) fn end(&self) {
        let mut started = lock(&self.shared.started);
        started.closed = true;
        started.tasks.abort_all();
        started.actors.values().for_each(ActorCell::kill);
    }

    /// Ends everything, and waits for it. Blocking calls cannot be ended, so this waits until they return.
    pub(super) async fn join(&self) {
        self.end();
        let closed = RunningWork { closed: true, ..RunningWork::default() };
        let mut started = std::mem::replace(&mut *lock(&self.shared.started), closed);
        while started.tasks.join_next().await.is_some() {}
        for actor in started.actors.values() {
            let _ = actor.wait(None).await;
        }
    }
}

impl Shared {
    fn report_failure(&self, why: Arc<str>) {
        if let Some(callback) = self.panicked.get() {
            callback.call(why);
        }
    }

    /// Tells the worker that a child has ended, unless the term is over. Returns false if nobody asked to be told.
    fn report(&self, actor: ActorId, outcome: WorkerOutcome) -> bool {
        let mut started = lock(&self.started);
        if started.closed {
            return true;
        }
        let Some(on_end) = started.on_end.remove(&actor) else { return false };
        // The callback may start another child.
        drop(started);
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| on_end.send(outcome))) {
            self.report_failure(panic_text("the `on_end` of a child", &*panic));
        }
        true
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the term is over, so nothing can be started in it")]
struct TermIsOver;
