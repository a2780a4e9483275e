//! Tracks the tasks, blocking calls and actors that a worker starts through its term.
//!
//! When the term ends, the set is *closed*: tasks are aborted, actors are killed, and neither can be started.
//! Blocking calls are still accepted while linked descendants of the actors, which a [`Forest`] tracks, are
//! stopping. [`Children::join`] waits for all of these, so that none runs after the lease is released.
//!
//! I5 and I6 are invariants in `docs/invariants.md`.

mod supervisor;

use super::{
    elected::ElectedWorker,
    forest::{Forest, Kill, Role, Root, WalkBudget},
    pacer::paced,
    panic::panic_text,
    supervised::Supervised,
};
use crate::{
    observe::{event::WorkerOutcome, spans::Origin, telemetry},
    support::{
        reply::{Callback, Reply},
        supervision::join_actor,
    },
};
use futures_util::FutureExt;
use leasehold_core::{BoxFuture, internal::sync::lock};
use ractor::{Actor, ActorCell, ActorId, ActorRef, ActorRuntime, SpawnErr};
use std::{
    any::Any,
    collections::HashMap,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, OnceLock},
    time::Duration,
};
use supervisor::Supervisor;
use tokio::{
    runtime::Handle,
    sync::{oneshot, watch},
    task::JoinSet,
};

/// Everything that a worker has started in its term. All of it ends with the term, and is joined before the
/// lease is released (I6).
pub(crate) struct Children {
    /// The user's runtime, on which all children run.
    worker_runtime: Handle,
    registry: Arc<Registry>,
    /// The actor that renews the lease. Actors whose failure ends the term start as its children, and end
    /// whenever renewal ends (I5).
    renewer: OnceLock<ActorCell>,
    /// Links the spans of the children to the start of the term.
    origin: OnceLock<Origin>,
    elected_worker: Option<ElectedWorker>,
}

/// The state that children report to. The registry owns the tasks, so they refer to it weakly to avoid a
/// cycle.
#[derive(Default)]
struct Registry {
    running: Mutex<ChildSet>,
    /// The callbacks for a failed child: one for the holder of each claim.
    on_failure: Mutex<Vec<Callback<Arc<str>>>>,
}

/// The running children of a term, and whether more may start.
#[derive(Default)]
struct ChildSet {
    /// Created on first use, because most holds start no tasks.
    tasks: Option<JoinSet<()>>,
    /// Created on first use too.
    blocking_calls: Option<JoinSet<()>>,
    /// The actors that have not ended yet.
    actors: HashMap<ActorId, ActorCell>,
    /// The callbacks that were passed to `Term::spawn_child`.
    on_end: HashMap<ActorId, Reply<WorkerOutcome>>,
    /// The parent of the actors that do not start as children of the renewer. It is also listed in `actors`.
    supervisor: Option<ActorCell>,
    /// The supervision trees below the actors. Created with the first actor.
    forest: Option<Arc<Forest>>,
    /// The keepers of the opened resources. They are a set of their own, which ends last, because stopping
    /// descendants may still write.
    keepers: Option<Arc<Children>>,
    /// The node's budget for walking actor trees. `None` under a session lock, which has no node.
    walk_budget: Option<WalkBudget>,
    /// Work that depends on this term keeps a receiver, and the join waits until all receivers are dropped.
    dependents: Option<watch::Sender<()>>,
    /// If this work depends on another term, a receiver of that term's `dependents`.
    parent_guard: Option<watch::Receiver<()>>,
    /// Whether the term is over, so that no task or actor may start.
    is_closed: bool,
    /// Set later than `is_closed` while descendants are stopping or draining, because they may need blocking
    /// calls to flush their state.
    refuses_blocking_calls: bool,
}

/// The result of a blocking call, or its panic.
pub(super) type BlockingResult<T> = Result<T, Box<dyn Any + Send>>;

impl Children {
    pub(super) fn new(worker_runtime: Handle, elected_worker: Option<ElectedWorker>) -> Self {
        Self {
            worker_runtime,
            registry: Arc::default(),
            renewer: OnceLock::new(),
            origin: OnceLock::new(),
            elected_worker,
        }
    }

    /// Returns the elected worker on whose behalf this work and its children run.
    pub(crate) fn elected_worker(&self) -> Option<ElectedWorker> {
        self.elected_worker.clone()
    }

    /// Sets the origin of the children's spans. Has no effect once the origin has been set or read.
    pub(crate) fn traced_by(&self, origin: Origin) {
        let _ = self.origin.set(origin);
    }

    pub(crate) fn origin(&self) -> &Origin {
        self.origin.get_or_init(Origin::default)
    }

    /// Sets the actor that renews the lease. Only the first call has an effect.
    pub(crate) fn supervised_by(&self, renewer: ActorCell) {
        let _ = self.renewer.set(renewer);
    }

    pub(crate) fn set_walk_budget(&self, budget: WalkBudget) {
        lock(&self.registry.running).walk_budget = Some(budget);
    }

    /// Adds a callback that receives the error message when a child fails in a way that ends the term.
    pub(crate) fn on_failure(&self, callback: impl Fn(Arc<str>) + Send + Sync + 'static) {
        lock(&self.registry.on_failure).push(Callback::new(callback));
    }

    /// Spawns a task whose panic ends the term. If the term is already over, the task is dropped. While
    /// `is_stopping` returns true, the task is among the first to resume after a pause of [`paced`].
    pub(super) fn spawn(
        &self,
        task: BoxFuture<'static, ()>,
        is_stopping: impl Fn() -> bool + Send + Unpin + 'static,
    ) {
        let registry = Arc::downgrade(&self.registry);
        let origin = self.origin().or_here();
        let task = ElectedWorker::scope(self.elected_worker(), task);
        let guarded_task = async move {
            let task = pin!(task);
            let Err(panic) = AssertUnwindSafe(origin.poll(paced(task, is_stopping))).catch_unwind().await
            else {
                return;
            };
            if let Some(registry) = registry.upgrade() {
                registry.report_failure(panic_text("a task of the term", &*panic));
            }
        };

        if let Some(mut running) = self.lock_if_open() {
            running.tasks.get_or_insert_default().spawn_on(guarded_task, &self.worker_runtime);
        }
    }

    /// Runs `call` on the blocking pool, and returns a receiver for its result. Returns `None` once blocking
    /// calls are refused; see [`ChildSet::refuses_blocking_calls`].
    pub(super) fn spawn_blocking<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> Option<oneshot::Receiver<BlockingResult<T>>> {
        let (result_tx, result_rx) = oneshot::channel();
        let registry = Arc::downgrade(&self.registry);
        let origin = self.origin().or_here();
        let worker = self.elected_worker();
        let scoped_call = || ElectedWorker::sync_scope(worker, call);
        let job = move || {
            let result = catch_unwind(AssertUnwindSafe(|| origin.run(scoped_call)));
            // If the caller no longer waits for the result, a panic is reported to the holder instead.
            let delivery = result_tx.send(result);
            if let Err(Err(panic)) = delivery
                && let Some(registry) = registry.upgrade()
            {
                registry.report_failure(panic_text("a blocking call of the term", &*panic));
            }
        };
        let mut running = lock(&self.registry.running);
        if running.refuses_blocking_calls {
            return None;
        }

        let calls = running.blocking_calls.get_or_insert_default();
        // Reap finished calls, so that the set does not grow during a long term.
        while calls.try_join_next().is_some() {}
        calls.spawn_blocking_on(Box::new(job) as Box<dyn FnOnce() + Send>, &self.worker_runtime);
        Some(result_rx)
    }

    /// Spawns an actor, unless the term is over. Without `on_end`, a failure of the actor after its
    /// `pre_start` ends the term.
    pub(super) fn spawn_actor<A: Actor>(
        &self,
        actor: A,
        args: A::Arguments,
        on_end: Option<Reply<WorkerOutcome>>,
    ) -> Result<ActorRef<A::Msg>, SpawnErr> {
        let Some(mut running) = self.lock_if_open() else {
            return Err(SpawnErr::StartupFailed(Box::new(TermIsOver)));
        };
        let _runtime_guard = self.worker_runtime.enter();
        let registry = Arc::downgrade(&self.registry);
        let parent = match self.renewer.get() {
            Some(renewer) if on_end.is_none() => renewer.clone(),
            _ => self.supervisor(&mut running)?,
        };

        let root = self.root_in(&mut running, Role::Child);
        let mut supervised = Supervised::new(actor, root, self.origin(), self.elected_worker());
        if on_end.is_none() {
            let registry = registry.clone();
            supervised = supervised.on_failure(move |error| {
                if let Some(registry) = registry.upgrade() {
                    registry.report_failure(format!("an actor of the term failed: {error}").into());
                }
            });
        }

        // This happens under the lock, so that the end of the term either prevents the start or kills the
        // actor.
        let (actor_ref, start_handle) = ActorRuntime::spawn_linked_instant(None, supervised, args, parent)?;
        let id = actor_ref.get_id();
        running.actors.insert(id, actor_ref.get_cell());
        if let Some(on_end) = on_end {
            running.on_end.insert(id, on_end);
        }

        running.tasks.get_or_insert_default().spawn(async move {
            let start_error = join_actor(start_handle).await;
            if let Some(registry) = registry.upgrade() {
                registry.on_actor_joined(id, start_error);
            }
        });
        Ok(actor_ref)
    }

    /// Spawns the keeper of a resource, whose failure ends the term. Like a blocking call, this is possible
    /// for as long as descendants are stopping.
    pub(super) fn spawn_keeper<A: Actor<Arguments = ()>>(
        &self,
        keeper: A,
    ) -> Result<ActorRef<A::Msg>, SpawnErr> {
        let keepers = self.keepers().ok_or_else(|| SpawnErr::StartupFailed(Box::new(TermIsOver)))?;
        keepers.spawn_actor(keeper, (), None)
    }

    /// Returns the set of keepers, and creates it on first use. Returns `None` once all work has ended.
    fn keepers(&self) -> Option<Arc<Self>> {
        let mut running = lock(&self.registry.running);
        if running.refuses_blocking_calls {
            return None;
        }
        if running.keepers.is_none() {
            let keepers = Self {
                renewer: self.renewer.clone(),
                origin: self.origin.clone(),
                ..Self::new(self.worker_runtime.clone(), self.elected_worker())
            };
            lock(&keepers.registry.running).walk_budget.clone_from(&running.walk_budget);
            let registry = Arc::downgrade(&self.registry);
            keepers.on_failure(move |error| {
                if let Some(registry) = registry.upgrade() {
                    registry.report_failure(error);
                }
            });
            running.keepers = Some(Arc::new(keepers));
        }
        running.keepers.clone()
    }

    /// Ends the term as the failure of a keeper does, unless all work has ended.
    pub(super) fn report_keeper_failure(&self, error: Arc<str>) {
        if let Some(keepers) = self.keepers() {
            keepers.registry.report_failure(error);
        }
    }

    pub(super) const fn worker_runtime(&self) -> &Handle {
        &self.worker_runtime
    }

    /// Returns the [`Root`] for a new actor, which makes its linked descendants end with the term.
    pub(crate) fn root(&self, role: Role) -> Root {
        self.root_in(&mut lock(&self.registry.running), role)
    }

    /// Like [`Self::root`], for a caller that already holds the lock.
    fn root_in(&self, running: &mut ChildSet, role: Role) -> Root {
        let new_forest = || {
            let budget = running.walk_budget.clone().unwrap_or_default();
            Forest::new(self.worker_runtime.clone(), self.renewer.get().cloned(), budget, running.is_closed)
        };
        Root::new(running.forest.get_or_insert_with(new_forest).clone(), role)
    }

    fn forest(&self) -> Option<Arc<Forest>> {
        lock(&self.registry.running).forest.clone()
    }

    /// Tells the forest, if any, whether the worker is asked to stop; see [`Forest::set_stopping`].
    pub(crate) fn set_stopping(&self, is_stopping: bool) {
        if let Some(forest) = self.forest() {
            forest.set_stopping(is_stopping);
        }
    }

    /// Records that the worker is asked to stop, and sets deadlines for descendants that are stopping
    /// already. `within` is the total time of the stop, including the search for a successor.
    pub(crate) fn begin_stop(&self, within: Duration) {
        if let Some(forest) = self.forest() {
            forest.limit_stop(within);
            forest.set_stopping(true);
        }
    }

    /// Takes the leaf actors that were still running when a graceful stop was cut short.
    pub(crate) fn take_living_leaves(&self) -> Vec<ActorCell> {
        self.forest().map(|forest| forest.take_living_leaves()).unwrap_or_default()
    }

    /// Returns the outcome of a worker that is not linked to the renewer, and so causes no supervision event.
    pub(crate) fn unlinked_worker_outcome(&self) -> Option<WorkerOutcome> {
        self.forest()?.worker_outcome()
    }

    /// Returns a linked descendant that was killed while stopping or draining, if there is one.
    pub(crate) fn interrupted_descendant(&self) -> Option<ActorCell> {
        self.forest()?.interrupted()
    }

    /// Returns the term's [`Supervisor`], and starts it on first use.
    fn supervisor(&self, running: &mut ChildSet) -> Result<ActorCell, SpawnErr> {
        if let Some(supervisor) = &running.supervisor {
            return Ok(supervisor.clone());
        }
        let registry = Arc::downgrade(&self.registry);
        let (supervisor, _) = ActorRuntime::spawn_instant(None, Supervisor { registry }, ())?;
        running.actors.insert(supervisor.get_id(), supervisor.get_cell());
        running.supervisor = Some(supervisor.get_cell());
        Ok(supervisor.get_cell())
    }

    /// Locks the set of children and reaps finished tasks. Returns `None` once the term is over.
    fn lock_if_open(&self) -> Option<MutexGuard<'_, ChildSet>> {
        let mut running = lock(&self.registry.running);
        if running.is_closed {
            return None;
        }
        if let Some(tasks) = &mut running.tasks {
            while tasks.try_join_next().is_some() {}
        }
        Some(running)
    }

    /// Ends all tasks and actors at their next `.await`, and prevents new starts. Blocking calls that have
    /// begun keep running.
    pub(crate) fn abort(&self) {
        lock(&self.registry.running).close(Kill::All);
        self.abort_keepers();
    }

    /// Like [`abort`](Self::abort), but spares linked descendants that are already stopping or draining.
    /// Returns whether there are any, in which case blocking calls stay available.
    pub(crate) fn wind_down(&self) -> bool {
        let mut running = lock(&self.registry.running);
        running.close(Kill::Running);
        running.has_stopping_descendants()
    }

    /// [Winds down](Self::wind_down), and waits for everything. Blocking calls cannot be ended, so this waits
    /// until they return.
    pub(super) async fn join(&self) {
        let mut running = self.close_and_take();
        running.join_tasks_and_actors().await;
        if let Some(mut calls) = self.take_blocking_calls() {
            while calls.join_next().await.is_some() {}
        }
        if let Some(keepers) = self.abort_keepers() {
            Box::pin(async { keepers.close_and_take().join_tasks_and_actors().await }).await;
        }
        if let Some(dependents) = &running.dependents {
            dependents.closed().await;
        }
        // All of this work has ended, so the term that it depends on may now be released.
        drop(running.parent_guard);
    }

    fn abort_keepers(&self) -> Option<Arc<Self>> {
        let keepers = lock(&self.registry.running).keepers.clone()?;
        keepers.abort();
        Some(keepers)
    }

    /// Closes the set and takes the children out of it, so that they can be awaited without the lock.
    /// Blocking calls stay in the registry, because stopping descendants may still add some.
    fn close_and_take(&self) -> ChildSet {
        let mut running = lock(&self.registry.running);
        running.close(Kill::Running);
        let closed_set = ChildSet {
            is_closed: true,
            refuses_blocking_calls: running.refuses_blocking_calls,
            blocking_calls: running.blocking_calls.take(),
            forest: running.forest.clone(),
            keepers: running.keepers.take(),
            walk_budget: running.walk_budget.take(),
            ..ChildSet::default()
        };
        std::mem::replace(&mut *running, closed_set)
    }

    /// Refuses further blocking calls, and takes those that have been spawned.
    fn take_blocking_calls(&self) -> Option<JoinSet<()>> {
        let mut running = lock(&self.registry.running);
        running.refuse_blocking_calls();
        running.blocking_calls.take()
    }

    /// Makes [`join`](Self::join) wait until the returned receiver is dropped. Fails if the term is over.
    pub(crate) fn add_dependent(&self) -> Result<watch::Receiver<()>, SpawnErr> {
        let mut running = self.lock_if_open().ok_or_else(|| SpawnErr::StartupFailed(Box::new(TermIsOver)))?;
        Ok(running.dependents.get_or_insert_default().subscribe())
    }

    /// Keeps the result of another term's [`add_dependent`](Self::add_dependent) until this work has been
    /// joined.
    pub(crate) fn keep_until_joined(&self, guard: watch::Receiver<()>) {
        lock(&self.registry.running).parent_guard = Some(guard);
    }
}

impl ChildSet {
    /// Aborts the tasks, kills the actors and the descendants that `which` selects, and prevents new starts.
    /// Blocking calls stay available if stopping descendants are spared.
    fn close(&mut self, which: Kill) {
        self.is_closed = true;
        if let Some(tasks) = &mut self.tasks {
            tasks.abort_all();
        }
        if let Some(forest) = &self.forest {
            let roots = self.actors.values().filter(|actor| Some(*actor) != self.supervisor.as_ref());
            forest.kill(roots.cloned().collect(), which);
        }
        // The supervisor is killed last, because its end detaches all trees below it.
        if let Some(supervisor) = &self.supervisor {
            supervisor.kill();
        }
        if which == Kill::All || !self.has_stopping_descendants() {
            self.refuse_blocking_calls();
        }
    }

    async fn join_tasks_and_actors(&mut self) {
        if let Some(tasks) = &mut self.tasks {
            while tasks.join_next().await.is_some() {}
        }
        for actor in self.actors.values() {
            let _ = actor.wait(None).await;
        }
        if let Some(forest) = &self.forest {
            // Boxed to keep the future of a hold small, since few holds have actors.
            Box::pin(forest.join()).await;
        }
    }

    fn has_stopping_descendants(&self) -> bool {
        self.forest.as_ref().is_some_and(|forest| forest.has_stopping())
    }

    /// Refuses new blocking calls, and cancels those that are still waiting for a thread.
    fn refuse_blocking_calls(&mut self) {
        self.refuses_blocking_calls = true;
        if let Some(calls) = &mut self.blocking_calls {
            calls.abort_all();
        }
    }
}

impl Registry {
    /// Forgets an actor that has ended. A failed start is reported here, to the actor's `on_end` or else to
    /// the log, because ractor sends no supervision event for it.
    fn on_actor_joined(&self, actor: ActorId, start_error: Option<Arc<str>>) {
        lock(&self.running).actors.remove(&actor);
        let Some(error) = start_error else { return };
        let is_handled = self.report_end(actor, WorkerOutcome::NotStarted(error.clone()));
        if !is_handled {
            telemetry::actor_not_started(&error);
        }
    }

    /// Reports a failure that ends the term.
    fn report_failure(&self, error: Arc<str>) {
        for callback in lock(&self.on_failure).iter() {
            callback.call(error.clone());
        }
    }

    /// Calls the `on_end` of a child, unless the term is over. Returns `false` if the term is running and the
    /// child has no such callback.
    fn report_end(&self, actor: ActorId, outcome: WorkerOutcome) -> bool {
        let mut running = lock(&self.running);
        if running.is_closed {
            return true;
        }
        let Some(on_end) = running.on_end.remove(&actor) else { return false };
        // Unlock first, because the callback may start another child.
        drop(running);
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| on_end.send(outcome))) {
            self.report_failure(panic_text("the `on_end` of a child", &*panic));
        }
        true
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the term is over, so nothing can be started in it")]
struct TermIsOver;
