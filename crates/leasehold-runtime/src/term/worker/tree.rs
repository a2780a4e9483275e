//! Runs any ractor actor, with its supervision tree, as a worker.

use super::{
    BeforeWork, LocalWorker, SpawnedWorker, WorkerFactory,
    started::{OnNotice, Startup, call_on_notice},
    watched::{WorkerArgs, supervised_worker},
};
use crate::{
    support::reply::Callback,
    term::{ElectedWorker, Notice, Role, Root, Term, panic_text},
};
use futures_util::FutureExt;
use leasehold_core::{BoxFuture, internal::sync::lock};
use ractor::{Actor, ActorCell, ActorName, ActorRef, ActorStatus, SpawnErr};
use std::{
    fmt,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{Arc, Mutex},
};
use tokio::{runtime::Handle, task::JoinHandle};

/// The root of a supervision tree, for [`lead_tree`](crate::ElectionBuilder::lead_tree). It can be any actor,
/// including ractor's `Factory` or a supervisor from another crate.
///
/// ```
/// # use leasehold::{BoxError, Node, Tree, ractor::Actor};
/// # async fn elect<Indexer: Actor<Arguments = u32> + Default>(node: Node) -> Result<(), BoxError> {
/// // In place of `Actor::spawn(Some("indexer".into()), Indexer::default(), 8)`:
/// let election = node
///     .election("index")
///     .lead_tree(|_term| Tree::new(Indexer::default(), 8).named("indexer"))
///     .await?;
/// # Ok(())
/// # }
/// ```
///
/// A `thread_local` actor cannot be a root. Link it below an ordinary actor.
///
/// # Time limits
/// * If the root stops by itself, descendants that are draining or in their `post_stop` have one ttl to
///   finish. This limit also covers the root's own `post_stop`, but only if `lead_tree` started the root.
/// * A descendant's stop timeout begins when the term first sees it stopping or draining. A descendant that
///   exceeds the timeout is killed, but not before the root stops.
/// * Tasks started with [`Term::spawn`] end with the root. [`Term::spawn_blocking`] stays available until the
///   last descendant has ended.
/// * If the election sets `grace` and the lease cannot be renewed, the root is asked to stop `grace` before
///   the lease is lost.
/// * A kill takes effect at the next `.await`. If a killed actor blocks for longer than `join_within` (2 s by
///   default), the lease is no longer renewed. It is released when that actor ends, unless it expires first.
/// * If the election sets `max_silence`, the term ends when the root takes longer than that to start or to
///   handle one message. This limit does not apply to descendants.
///
/// Linked descendants also have limited time to finish after other kinds of work have succeeded:
///
/// * one ttl after a hold or a scheduled job,
/// * 10 s after work under a session lock.
///
/// A descendant that takes longer is killed, and a warning names it. The result of a hold is then marked
/// `interrupted`. A scheduled run is already recorded as done at that point, so a job should wait for its
/// actors before it returns.
///
/// # If a linked child ends
/// By default, ractor stops an actor when one of its linked children ends. If a worker stops in this way, the
/// next term learns how the child has ended, from [`Predecessor::work`](crate::Predecessor::work):
///
/// | the child | if the worker was not asked to stop | if it was asked |
/// |---|---|---|
/// | fails or panics | `Failed`, and the log has the child's error | `Failed` |
/// | is killed | `Failed` | `Killed` |
/// | stops with a reason, or drains | `Finished` | `Finished` |
/// | stops without a reason | `Failed` | `Finished`, or `Unknown` if it had children |
///
/// A stop without a reason counts as a failure, because a child whose own child has failed stops in the same
/// way. So give a reason to `stop` and to `stop_children`, or call [`Term::work_ended`].
///
/// The table also applies if your own `handle_supervisor_evt` stops or drains the worker, unless the worker
/// handles another message first. If the request to stop arrives just while the worker handles the end of a
/// child, the result can be `Unknown`. A worker that is already stopping gets no events of its children, so a
/// failure in a child's `post_stop` does not count.
///
/// If the worker fails too, for example because it calls the failed child or waits for it in `post_stop`, the
/// child's error is reported first, and the worker's follows. The error of a grandchild reaches the worker only
/// if the child's `handle_supervisor_evt` returns it. The beginning of the error is
/// [stored](crate::WorkEnd::Failed).
///
/// An actor from [`Term::spawn_actor`] or [`Term::spawn_child`] likewise fails, or counts as killed, with its
/// linked child. In a worker's handler, do not wait for a child, because one stuck child would then stall all
/// others.
///
/// # What can outlive the term
/// The term scans the tree for descendants once a second, and again just before it ends them. The periodic
/// scans are less frequent if the node has more than 20,000 descendants in total.
///
/// An actor that no scan has found is cleaned up only by ractor. It keeps running if it is already stopping,
/// draining or blocking its thread. The scans can miss an actor in these cases:
///
/// * The actor is less than a second old when a supervisor below the root ends without waiting for it, or
///   when you `kill` the root yourself.
/// * The actor's supervisor is not the root, and is still in its `pre_start`. ractor links that supervisor
///   into the tree only after `pre_start`.
/// * The actor is linked at the moment when another thread kills its parent.
///
/// The term does not wait for the `pre_start` of an actor started with `spawn_linked_instant`. Nor does it
/// wait for the state of a killed descendant to be dropped.
///
/// To let a linked actor outlive the term on purpose, link it to a supervisor outside the tree. Calling
/// `unlink` alone may not be enough.
#[must_use = "a tree is started only by `lead_tree` or `serve_tree`"]
pub struct Tree<A: Actor> {
    root: A,
    args: A::Arguments,
    name: Option<ActorName>,
    stop: StopFn<A::Msg>,
}

/// Asks a root with the message type `M` to stop.
type StopFn<M> = Box<dyn FnOnce(ActorRef<M>) + Send>;

impl<A: Actor> Tree<A> {
    /// Creates a tree from the same values as `Actor::spawn`: the actor, and the arguments of its
    /// `pre_start`.
    pub fn new(root: A, args: A::Arguments) -> Self {
        Self { root, args, name: None, stop: Box::new(|root| root.stop(None)) }
    }

    /// Registers the root under this name in ractor's registry, for the duration of its term. Default: no
    /// name.
    ///
    /// The registry is shared by the whole process, so each shard needs a name of its own. If the name is
    /// taken, the start fails.
    pub fn named(mut self, name: impl Into<ActorName>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Sets how the root is asked to stop, for example by a message or by `drain`. Default:
    /// `root.stop(None)`.
    ///
    /// `stop` is called at most once, and must not block. A root that is still running at the stop deadline
    /// is killed.
    pub fn stop_with(mut self, stop: impl FnOnce(ActorRef<A::Msg>) + Send + 'static) -> Self {
        self.stop = Box::new(stop);
        self
    }
}

impl<A: Actor> fmt::Debug for Tree<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tree").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The user's closure, which builds the tree for a term.
type MakeTree<A> = dyn Fn(Term) -> Tree<A> + Send + Sync;

/// Starts a tree for each term.
pub(crate) struct TreeFactory<A: Actor> {
    make: Arc<MakeTree<A>>,
    before_work: BeforeWork,
    local_worker: LocalWorker,
}

impl<A: Actor> TreeFactory<A> {
    pub(crate) fn new(make: Arc<MakeTree<A>>, before_work: BeforeWork) -> Self {
        Self { make, before_work, local_worker: LocalWorker::default() }
    }
}

impl<A: Actor> WorkerFactory for TreeFactory<A> {
    /// Spawns the root from a separate task, because its name comes from the user's closure, which must not
    /// run in the actor that renews the lease. The root is not linked to that actor.
    fn spawn_worker(
        &self,
        term: Term,
        _renewer: ActorCell,
        worker_runtime: &Handle,
    ) -> Result<SpawnedWorker, SpawnErr> {
        let startup = Startup::new(&term, self.local_worker.clone());
        // The `Root` is created before the task, so that it sees a request to stop that arrives before the
        // start.
        let root = term.work.children.root(Role::Tree);
        let start: BoxFuture<'static, _> = Box::pin(spawn_root(
            self.make.clone(),
            self.before_work.clone(),
            term.clone(),
            startup.clone(),
            root,
        ));
        let notify = Callback::new(move |notice| startup.notify(&term, notice));
        Ok(SpawnedWorker { cell: None, join: worker_runtime.spawn(start), notify })
    }

    fn has_startup_phase(&self) -> bool {
        true
    }

    fn local_worker(&self) -> Option<LocalWorker> {
        Some(self.local_worker.clone())
    }
}

/// Runs `before_work`, creates the user's tree, and spawns its root. Returns the root's join handle.
async fn spawn_root<A: Actor>(
    make: Arc<MakeTree<A>>,
    before_work: BeforeWork,
    term: Term,
    startup: Arc<Startup>,
    root: Root,
) -> Result<JoinHandle<()>, SpawnErr> {
    before_work.run(&term).await.check().map_err(SpawnErr::StartupFailed)?;
    let Tree { root: actor, args, name, stop } = make_tree(&*make, &term).await?;

    let on_notice = pass_to_service(&term, stop_on_quiesce::<A>(&term, stop));

    // `before_work` has already run above, so the worker gets an empty hook.
    let worker_args =
        WorkerArgs { before_work: BeforeWork::default(), make: Box::new(|| (actor, args)), on_notice };
    let worker = supervised_worker(&term, startup, root);
    let (_, join_handle) = Actor::spawn(name, worker, worker_args).await?;
    Ok(join_handle)
}

/// Returns a handler that calls `stop` on the first request to stop, unless the root is already stopping.
/// It also passes each such request on to [`Term::quiescing`].
/// Other notices are dropped, because the root is an arbitrary actor that has no message for them.
fn stop_on_quiesce<A: Actor>(term: &Term, stop: StopFn<A::Msg>) -> OnNotice {
    let unused_stop = Mutex::new(Some(stop));
    let work = term.work.clone();
    Box::new(move |root: ActorCell, notice: Notice| {
        if let Notice::Quiesce { .. } = notice {
            work.quiesce.on_notice(notice);
            let stop = lock(&unused_stop).take();
            if let Some(stop) = stop
                && root.get_status() < ActorStatus::Stopping
            {
                stop(root.into());
            }
        }
    })
}

/// Gives `on_notice` to the service in front of the root, which stops the tree once its calls are answered,
/// and returns a handler that does nothing. Without a service, returns `on_notice`.
fn pass_to_service(term: &Term, on_notice: OnNotice) -> OnNotice {
    let Some(interceptor) = term.interceptor() else { return on_notice };
    let term = term.clone();
    interceptor.on_tree(move |root, notice| call_on_notice(&term, &on_notice, root, notice));
    Box::new(|_, _| {})
}

/// Calls the user's closure in the context of the term, and turns a panic or a lost lease into a failed
/// start.
async fn make_tree<A: Actor>(make: &MakeTree<A>, term: &Term) -> Result<Tree<A>, SpawnErr> {
    let children = &term.work.children;
    let origin = children.origin().or_parent(term.start_trace().clone());
    let begin = async { term.begin_work().map(|()| make(term.clone())) };
    let future = pin!(ElectedWorker::scope(children.elected_worker(), begin));
    let result = term.work.liveness.watch(AssertUnwindSafe(origin.poll(future)).catch_unwind()).await;
    match result {
        Ok(tree) => tree.map_err(|lost| SpawnErr::StartupFailed(Box::new(lost))),
        Err(panic) => {
            Err(SpawnErr::StartupFailed((*panic_text("the closure that makes the tree", &*panic)).into()))
        }
    }
}
