//! Runs a future as a worker. The future is wrapped in an actor, so that it can be supervised and killed by
//! the *renewer*, the actor that keeps the lease alive.

use super::{
    BeforeWork, BoxError, SpawnedWorker, WorkerFactory, before_work::Wait, factory::spawn_linked_on,
};
use crate::{
    support::reply::Callback,
    term::{ElectedWorker, Leadership, Term, paced},
};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SpawnErr};
use std::{pin::Pin, sync::Arc};
use tokio::runtime::Handle;

/// The user's type-erased future for one term.
pub(crate) type Work = Pin<Box<dyn Future<Output = Result<(), BoxError>> + Send>>;

/// Starts a worker from a future for each term.
pub(crate) struct TaskFactory {
    /// Shared with each worker, which calls it, so that the closure cannot panic or block in the renewer.
    make_work: Arc<dyn Fn(Term) -> Work + Send + Sync>,
    before_work: BeforeWork,
}

impl TaskFactory {
    pub(crate) fn new(make_work: impl Fn(Term) -> Work + Send + Sync + 'static) -> Self {
        Self { make_work: Arc::new(make_work), before_work: BeforeWork::default() }
    }

    /// Sets the hook that runs in each term before the user's future is created.
    pub(crate) fn preceded_by(self, before_work: BeforeWork) -> Self {
        Self { before_work, ..self }
    }
}

impl WorkerFactory for TaskFactory {
    fn spawn_worker(
        &self,
        term: Term,
        renewer: ActorCell,
        worker_runtime: &Handle,
    ) -> Result<SpawnedWorker, SpawnErr> {
        let worker_term = term.clone();
        let make_work = self.make_work.clone();
        let before_work = self.before_work.clone();
        // The wait for a warm-up is the only startup phase that a future has.
        let has_startup_phase = term.work.leadership().is_some_and(Leadership::has_pending_warm_up);
        let work: Work = Box::pin(ElectedWorker::scope(term.work.children.elected_worker(), async move {
            let wait = before_work.run(&worker_term).await;
            // If the term began to end during the warm-up, the work would only be killed while it starts.
            // Skip it, so that the next term inherits the previous term's note (I9 in `docs/invariants.md`).
            if wait != Wait::None && is_ending(&worker_term) {
                return Ok(());
            }
            if has_startup_phase {
                report_start(&worker_term);
            }
            // The holder sees the loss for itself, and an error would count as a failure of the work.
            if worker_term.begin_work().is_err() {
                return Ok(());
            }
            make_work(worker_term).await
        }));

        let (actor, join) =
            spawn_linked_on(TaskWorker, Job { work, term: term.clone() }, renewer, worker_runtime)?;
        if !has_startup_phase {
            report_start(&term);
        }
        let notify = Callback::to(term.work);
        Ok(SpawnedWorker { cell: Some(actor.get_cell()), join, notify })
    }
}

/// Tells the election, if there is one, that the worker can do its work from now on.
fn report_start(term: &Term) {
    if let Some(leadership) = term.work.leadership() {
        leadership.on_started.call(());
    }
}

/// Returns whether the lease is lost, or the worker is asked to stop.
fn is_ending(term: &Term) -> bool {
    // `halfway`, the midpoint of the stop timeout, is set only while a stop is requested.
    term.check().is_err() || term.work.quiesce.halfway().borrow().is_some()
}

/// The actor around a future. It lives as long as the future, and a kill drops the future at its next
/// `.await`.
struct TaskWorker;

/// The future that a [`TaskWorker`] runs, and the term in which it runs.
struct Job {
    work: Work,
    term: Term,
}

enum TaskMsg {
    Run,
}

#[cfg(feature = "cluster")]
impl ractor::Message for TaskMsg {}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for TaskWorker {
    type Msg = TaskMsg;
    type State = Option<Job>;
    type Arguments = Job;

    async fn pre_start(
        &self,
        me: ActorRef<TaskMsg>,
        args: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        me.cast(TaskMsg::Run)?;
        Ok(Some(args))
    }

    async fn handle(
        &self,
        me: ActorRef<TaskMsg>,
        TaskMsg::Run: TaskMsg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        // Take the job out of the state, so that a kill drops the future at once. ractor may keep the state
        // alive in a supervision event.
        if let Some(Job { work, term }) = state.take() {
            // This task has just woken the renewer, and tokio schedules a woken task on the same thread.
            // Without this yield, work that blocks immediately would block its own renewal, even if other
            // threads are idle.
            tokio::task::yield_now().await;
            let paced_work = paced(work, || term.work.quiesce.is_pending());
            term.work.liveness.watch(term.work.children.origin().poll(paced_work)).await?;
        }
        me.stop(None);
        Ok(())
    }
}
