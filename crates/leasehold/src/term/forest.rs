//! The supervision trees below the actors of a term. They end with the term, and are joined before the release (I6).
//!
//! When an actor ends, ractor detaches all its descendants, spares those that stop or drain, and waits for none. So they are
//! recorded before that: when their root or their term ends, and at intervals, because an actor in between may end at any time.

mod descendants;
mod root;

pub(super) use descendants::Kill;
pub(crate) use root::{Role, Root};

use crate::observe::event::WorkerOutcome;
use descendants::Descendants;
use leasehold_core::sync::{AbortOnDrop, lock, spawn_on};
use ractor::{ActorCell, ActorId};
use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::runtime::Handle;

const WALK_INTERVAL: Duration = Duration::from_secs(1);
/// While a tree stops, its actors end one after the other.
const WALK_INTERVAL_IN_A_STOP: Duration = Duration::from_millis(10);
/// Large trees are walked less often, so that the walks take about a hundredth of a core.
const WALK_INTERVAL_PER_ACTOR: Duration = Duration::from_micros(50);

/// A term has one from its first actor on.
pub(super) struct Forest {
    app: Handle,
    renewer: Option<ActorCell>,
    /// Whether `state.killed` is set. Each poll of a root reads it.
    is_over: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By their root, from its first child on.
    trees: HashMap<ActorId, Descendants>,
    worker: Option<ActorCell>,
    /// Set if the worker is not linked to the renewer, which then does not learn how it has ended.
    worker_outcome: Option<WorkerOutcome>,
    walker: Option<AbortOnDrop>,
    is_stopping: bool,
    /// Set once the term is over.
    killed: Option<Kill>,
}

impl Forest {
    pub(super) fn new(app: Handle, renewer: Option<ActorCell>, is_over: bool) -> Arc<Self> {
        let state = State { killed: is_over.then_some(Kill::All), ..State::default() };
        Arc::new(Self { app, renewer, is_over: AtomicBool::new(is_over), state: Mutex::new(state) })
    }

    /// Says whether the worker stops, or is asked to.
    pub(super) fn set_stopping(self: &Arc<Self>, is_stopping: bool) {
        let mut state = lock(&self.state);
        state.is_stopping = is_stopping;
        state.record();
        state.walker = None;
        self.keep_walking(&mut state);
    }

    fn keep_walking(self: &Arc<Self>, state: &mut State) {
        if state.walker.is_none() && state.killed.is_none() && !state.trees.is_empty() {
            state.walker = Some(spawn_on(&self.app, walk_at_intervals(Arc::downgrade(self))).into());
        }
    }

    /// Kills the worker, the other `roots` and their descendants.
    pub(super) fn kill(&self, mut roots: Vec<ActorCell>, which: Kill) {
        let mut state = lock(&self.state);
        state.killed = state.killed.max(Some(which));
        self.is_over.store(true, Ordering::SeqCst);
        state.walker = None;
        roots.extend(state.worker.clone());
        for root in &roots {
            // It may have got its first child without running since.
            if !root.get_children().is_empty() {
                state.tree_of(root);
            }
        }
        for tree in state.trees.values_mut() {
            tree.kill_with_root(which);
        }
        roots.iter().for_each(ActorCell::kill);
    }

    /// Waits for all descendants. Their roots must have ended.
    pub(super) async fn join(&self) {
        let actors: Vec<_> = lock(&self.state).trees.values().flat_map(Descendants::actors).collect();
        for actor in actors {
            let _ = actor.wait(None).await;
        }
        // A term that its user keeps must not keep all these actors.
        lock(&self.state).trees.values_mut().for_each(Descendants::record);
    }

    /// Whether a descendant stops or drains, and was not killed.
    pub(super) fn has_stopping(&self) -> bool {
        lock(&self.state).trees.values().any(Descendants::has_stopping)
    }

    /// A descendant that was killed while it stopped or drained.
    pub(super) fn interrupted(&self) -> Option<ActorCell> {
        lock(&self.state).trees.values().find_map(Descendants::interrupted)
    }

    pub(super) fn worker_outcome(&self) -> Option<WorkerOutcome> {
        lock(&self.state).worker_outcome.clone()
    }
}

impl State {
    fn tree_of(&mut self, root: &ActorCell) -> &mut Descendants {
        self.trees.entry(root.get_id()).or_insert_with(|| Descendants::of(root.clone()))
    }

    fn record(&mut self) {
        if self.killed.is_none() {
            self.trees.values_mut().for_each(Descendants::record);
            self.trees.retain(|_, tree| !tree.have_ended());
        }
    }

    fn walk_interval(&self) -> Duration {
        let shortest = if self.is_stopping { WALK_INTERVAL_IN_A_STOP } else { WALK_INTERVAL };
        let actors: usize = self.trees.values().map(Descendants::len).sum();
        shortest.max(WALK_INTERVAL_PER_ACTOR * u32::try_from(actors).unwrap_or(u32::MAX))
    }
}

async fn walk_at_intervals(forest: Weak<Forest>) {
    while let Some(interval) = forest.upgrade().map(|forest| lock(&forest.state).walk_interval()) {
        tokio::time::sleep(interval).await;
        if let Some(forest) = forest.upgrade() {
            lock(&forest.state).record();
        }
    }
}
