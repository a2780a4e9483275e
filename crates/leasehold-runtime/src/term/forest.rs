//! The supervision trees below the actors of a term. They end with the term, and are joined before its lease
//! is released (I6 in `docs/invariants.md`).
//!
//! When an actor ends, ractor detaches all its descendants, spares those that are stopping or draining, and
//! waits for none. To kill and join them, the term must have recorded them earlier. It therefore *walks* a
//! tree when the root or the term ends, and also periodically, because an intermediate actor may end at any
//! time.

mod budget;
mod descendants;
mod root;

pub(crate) use budget::WalkBudget;
pub(super) use descendants::Kill;
pub(crate) use root::{Role, Root};

use crate::observe::event::WorkerOutcome;
use budget::BudgetShare;
use descendants::Descendants;
use leasehold_core::internal::sync::{AbortOnDrop, lock, spawn_on};
use ractor::{ActorCell, ActorId};
use std::{
    collections::{BTreeSet, HashMap},
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{runtime::Handle, time::Instant};

/// The usual time between two periodic walks. The node's [`WalkBudget`] can lengthen it.
const WALK_INTERVAL: Duration = Duration::from_secs(1);
/// Trees are walked more often during a stop, because their actors then end in quick succession.
const STOPPING_WALK_INTERVAL: Duration = Duration::from_millis(10);

/// All supervision trees of one term. Created when the term starts its first actor.
pub(super) struct Forest {
    /// The user's runtime, on which the walks and timers run.
    worker_runtime: Handle,
    /// The actor that renews the lease, and to which roots are initially linked, if the term has one.
    renewer: Option<ActorCell>,
    /// Mirrors `state.kill_scope.is_some()`, so that a root can check it on every poll without the lock.
    is_over: AtomicBool,
    state: Mutex<State>,
}

/// The recorded trees, and the progress of their stop.
#[derive(Default)]
struct State {
    /// The trees, keyed by root. A root gets an entry with its first child.
    trees: HashMap<ActorId, Descendants>,
    worker: Option<ActorCell>,
    /// The worker's outcome, kept here if the worker is not linked to the renewer, which then gets no
    /// supervision event.
    worker_outcome: Option<WorkerOutcome>,
    /// The task that walks the trees periodically.
    walker: Option<AbortOnDrop>,
    /// This term's share of the node's limit on the CPU time for walks.
    budget: BudgetShare,
    /// Whether the worker is stopping, or is asked to stop.
    is_stopping: bool,
    /// Set while the worker has a limited time to stop.
    stop: Option<StopDeadlines>,
    /// The leaf actors that were still running when a graceful stop was cut short.
    living_leaves: Vec<ActorCell>,
    /// Which descendants have been killed. `None` until the term is over.
    kill_scope: Option<Kill>,
}

/// The deadlines of a graceful stop. Each descendant gets as much time as the worker, so one that began
/// stopping earlier has an earlier deadline.
struct StopDeadlines {
    early_deadlines: Vec<EarlyDeadline>,
    /// The task that enforces `early_deadlines`, if there are any. Dropping it cancels them.
    _timer: Option<AbortOnDrop>,
}

/// The deadline of a descendant that was already stopping when the worker was asked to stop.
struct EarlyDeadline {
    at: Instant,
    root: ActorId,
    actor: ActorCell,
}

impl Forest {
    pub(super) fn new(
        worker_runtime: Handle,
        renewer: Option<ActorCell>,
        budget: WalkBudget,
        is_over: bool,
    ) -> Arc<Self> {
        let state = State {
            kill_scope: if is_over { Some(Kill::All) } else { None },
            budget: BudgetShare::new(budget),
            ..State::default()
        };
        Arc::new(Self {
            worker_runtime,
            renewer,
            is_over: AtomicBool::new(is_over),
            state: Mutex::new(state),
        })
    }

    /// Records whether the worker is stopping or asked to stop, walks the trees once, and restarts the
    /// periodic walks at the matching interval. Passing `false` also cancels the deadlines of
    /// [`Self::limit_stop`].
    pub(super) fn set_stopping(self: &Arc<Self>, is_stopping: bool) {
        let mut state = lock(&self.state);
        state.is_stopping = is_stopping;
        state.budget.set_stopping(is_stopping);
        if !is_stopping {
            state.stop = None;
        }
        state.walk_trees();
        state.walker = None;
        self.ensure_walker(&mut state);
    }

    /// Gives each descendant that is already stopping `within` to finish, from when it was first seen so. The
    /// others share the worker's deadline, which is enforced outside of the forest.
    ///
    /// Does nothing if deadlines are set already, or if `within` is zero.
    pub(super) fn limit_stop(self: &Arc<Self>, within: Duration) {
        let mut state = lock(&self.state);
        if state.stop.is_some() || within.is_zero() {
            return;
        }

        let mut early_deadlines = Vec::new();
        for (&root, tree) in &state.trees {
            for (actor, since) in tree.stopping_since() {
                early_deadlines.push(EarlyDeadline { at: since + within, root, actor });
            }
        }
        // Ids grow with time, so this order kills parents before their children.
        early_deadlines.sort_by_key(|deadline| deadline.actor.get_id());

        let times: BTreeSet<_> = early_deadlines.iter().map(|deadline| deadline.at).collect();
        let timer = if times.is_empty() {
            None
        } else {
            Some(spawn_on(&self.worker_runtime, kill_overdue_at(Arc::downgrade(self), times)).into())
        };
        state.stop = Some(StopDeadlines { early_deadlines, _timer: timer });
    }

    /// Starts the periodic walks, unless they already run, the term is over, or there is no tree.
    fn ensure_walker(self: &Arc<Self>, state: &mut State) {
        if state.walker.is_none() && state.kill_scope.is_none() && !state.trees.is_empty() {
            state.walker =
                Some(spawn_on(&self.worker_runtime, walk_at_intervals(Arc::downgrade(self))).into());
        }
    }

    /// Kills the worker, the other `roots` and the descendants that `scope` selects, and marks the term as
    /// over.
    pub(super) fn kill(&self, mut roots: Vec<ActorCell>, scope: Kill) {
        let mut state = lock(&self.state);
        // A later call can widen the kill from `Running` to `All`, but never narrow it.
        state.kill_scope = state.kill_scope.max(Some(scope));
        self.is_over.store(true, Ordering::SeqCst);
        state.walker = None;
        state.budget.set_actor_count(0);

        roots.extend(state.worker.clone());
        for root in &roots {
            // A root may have been given its first child since its last poll, so make sure that its tree is
            // tracked.
            if !root.get_children().is_empty() {
                state.tree_of(root);
            }
        }

        // If this cuts a graceful stop short, remember which actors it may have been waiting for, for the
        // log.
        if scope == Kill::All && state.stop.is_some() {
            state.stop = None;
            state.living_leaves = state.trees.values_mut().flat_map(Descendants::living_leaves).collect();
        }
        for tree in state.trees.values_mut() {
            tree.kill_with_root(scope);
        }
        for root in &roots {
            root.kill();
        }
        state.kill_overdue();
    }

    /// Waits for all descendants. Their roots must have ended.
    pub(super) async fn join(&self) {
        let actors: Vec<_> = lock(&self.state).trees.values().flat_map(Descendants::actors).collect();
        for actor in actors {
            let _ = actor.wait(None).await;
        }
        // Forget the stopped actors, so that a `Term` that the user keeps does not keep their memory.
        for tree in lock(&self.state).trees.values_mut() {
            tree.refresh();
        }
    }

    /// Returns whether any descendant that was not killed is stopping or draining.
    pub(super) fn has_stopping(&self) -> bool {
        lock(&self.state).trees.values().any(Descendants::has_stopping)
    }

    /// Returns a descendant that was killed while stopping or draining, if there is one.
    pub(super) fn interrupted(&self) -> Option<ActorCell> {
        lock(&self.state).trees.values().find_map(Descendants::interrupted)
    }

    /// Takes the leaf actors that were still running when a graceful stop was cut short.
    pub(super) fn take_living_leaves(&self) -> Vec<ActorCell> {
        std::mem::take(&mut lock(&self.state).living_leaves)
    }

    /// Returns the outcome of a worker that is not linked to the renewer, and otherwise `None`.
    pub(super) fn worker_outcome(&self) -> Option<WorkerOutcome> {
        lock(&self.state).worker_outcome.clone()
    }
}

impl State {
    /// Returns the tree below `root`, and starts tracking it if it is new.
    fn tree_of(&mut self, root: &ActorCell) -> &mut Descendants {
        self.trees.entry(root.get_id()).or_insert_with(|| Descendants::new(root.clone()))
    }

    /// Walks all trees and forgets those that have ended, unless the term is over.
    fn walk_trees(&mut self) {
        if self.kill_scope.is_none() {
            for tree in self.trees.values_mut() {
                tree.refresh();
            }
            self.trees.retain(|_, tree| !tree.has_ended());
        }
    }

    /// Kills the descendants whose deadline has passed. The tree of a root that still handles messages is
    /// spared, because that root may be told to resume.
    fn kill_overdue(&mut self) {
        let Some(stop) = &mut self.stop else { return };
        let now = Instant::now();
        stop.early_deadlines.retain(|deadline| {
            let Some(tree) = self.trees.get_mut(&deadline.root) else { return false };
            let is_overdue = deadline.at <= now && tree.is_root_ending();
            if is_overdue {
                tree.kill_subtree(&deadline.actor);
            }
            !is_overdue
        });
    }

    /// Updates this term's share of the node's walk budget, and returns the time until the next walk.
    fn walk_interval(&mut self) -> Duration {
        if self.kill_scope.is_none() {
            self.budget.set_actor_count(self.trees.values().map(|tree| 1 + tree.len()).sum());
        }
        let min_interval = if self.is_stopping { STOPPING_WALK_INTERVAL } else { WALK_INTERVAL };
        min_interval.max(self.budget.interval())
    }
}

/// Kills the overdue descendants at each of `times`.
async fn kill_overdue_at(forest: Weak<Forest>, times: BTreeSet<Instant>) {
    for time in times {
        tokio::time::sleep_until(time).await;
        if let Some(forest) = forest.upgrade() {
            lock(&forest.state).kill_overdue();
        }
    }
}

/// Walks all trees periodically, until the forest is dropped.
async fn walk_at_intervals(forest: Weak<Forest>) {
    while let Some(interval) = forest.upgrade().map(|forest| lock(&forest.state).walk_interval()) {
        tokio::time::sleep(interval).await;
        if let Some(forest) = forest.upgrade() {
            lock(&forest.state).walk_trees();
        }
    }
}
