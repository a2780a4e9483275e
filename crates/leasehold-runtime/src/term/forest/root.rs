//! Connects an actor that the term has started to the term's [`Forest`]. `Supervised` calls these methods
//! from the actor's hooks.
//!
//! The forest records the linked descendants of such actors, so that the term can kill and await them before
//! its lease is released. The *renewer* is the actor that renews the lease and supervises the worker.

use super::{Forest, Kill};
use crate::observe::event::WorkerOutcome;
use leasehold_core::internal::sync::lock;
use ractor::ActorCell;
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

/// How a root actor relates to its term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// A worker that begins as the renewer's child.
    Worker,
    /// The worker of `lead_tree`, which has no supervisor.
    Tree,
    /// An actor that the worker has started in its term.
    Child,
}

/// The root of one supervision tree: an actor that the term itself has started.
pub(crate) struct Root {
    forest: Arc<Forest>,
    role: Role,
    /// Set in `pre_start`.
    actor: OnceLock<ActorCell>,
    /// Whether the actor has ever been seen with a child.
    has_tree: AtomicBool,
}

/// A guard that reports the actor as killed if a hook is dropped before it finishes. ractor drops the hook
/// before it detaches the children, so they can still be recorded then.
pub(crate) struct RunningHook<'a> {
    root: &'a Root,
    is_finished: bool,
}

impl Root {
    pub(in crate::term) const fn new(forest: Arc<Forest>, role: Role) -> Self {
        Self { forest, role, actor: OnceLock::new(), has_tree: AtomicBool::new(false) }
    }

    fn actor(&self) -> &ActorCell {
        self.actor.get().expect("`pre_start` is the first hook")
    }

    fn is_worker(&self) -> bool {
        self.role != Role::Child
    }

    /// Returns whether the actor has ever been seen with a child.
    pub(crate) fn has_tree(&self) -> bool {
        self.has_tree.load(Ordering::Relaxed)
    }

    /// Registers the actor. Returns `false` if the term is already over.
    pub(crate) fn on_pre_start(&self, actor: ActorCell) -> bool {
        let mut state = lock(&self.forest.state);
        if self.is_worker() {
            state.worker = Some(actor.clone());
        }
        if self.role == Role::Tree {
            // No supervisor reports this worker's end, so assume a kill until `on_end` records the outcome.
            state.worker_outcome = Some(WorkerOutcome::Killed);
        }
        let _ = self.actor.set(actor);
        state.kill_scope.is_none()
    }

    /// Returns a guard to hold while a hook runs. Unless it is finished, dropping it ends the tree.
    pub(crate) fn begin_hook(&self) -> RunningHook<'_> {
        RunningHook { root: self, is_finished: false }
    }

    /// Looks for new children after a poll, because a kill can end the actor before its next poll. Once the
    /// actor has a tree, the periodic walks cover it until the term is over.
    pub(crate) fn on_polled(&self) {
        if !self.has_tree() || self.forest.is_over.load(Ordering::SeqCst) {
            self.record();
        }
    }

    /// Records the actor's descendants, and starts the periodic walks. If the term is over, kills the
    /// descendants instead of starting the walks.
    ///
    /// A kill of the renewer, or of any actor above it, would detach the whole tree before it could be
    /// walked. So an actor with children is unlinked from the renewer. The renewer's `KillOnDrop` guard then
    /// ensures that the actor still ends with the renewer (I5 in `docs/invariants.md`).
    pub(crate) fn record(&self) {
        let actor = self.actor();
        if !self.has_tree() && actor.get_children().is_empty() {
            return;
        }
        self.has_tree.store(true, Ordering::Relaxed);
        if let Some(renewer) = &self.forest.renewer {
            actor.unlink(renewer.clone());
        }
        let mut state = lock(&self.forest.state);
        if self.is_worker() {
            // The renewer no longer sees the worker's end, so assume a kill until `on_end` records the
            // outcome.
            state.worker_outcome.get_or_insert(WorkerOutcome::Killed);
        }
        match state.kill_scope {
            Some(which) => state.tree_of(actor).kill(which),
            None => state.tree_of(actor).refresh(),
        }
        self.forest.ensure_walker(&mut state);
    }

    /// Records a new child and its descendants, if the actor's tree is already tracked.
    pub(crate) fn on_child_started(&self, child: &ActorCell) {
        if self.has_tree() {
            lock(&self.forest.state).tree_of(self.actor()).record_child(child);
        }
    }

    /// Handles the exit of a child, and returns whether it had been seen with children of its own.
    pub(crate) fn on_child_ended(&self, child: &ActorCell) -> bool {
        self.has_tree() && lock(&self.forest.state).tree_of(self.actor()).forget_supervisor(child)
    }

    pub(crate) const fn role(&self) -> Role {
        self.role
    }

    /// Returns whether the term's worker is asked to stop. Valid only until the worker's `post_stop` begins.
    pub(crate) fn is_asked_to_stop(&self) -> bool {
        lock(&self.forest.state).is_stopping
    }

    /// Records the tree as the actor begins to stop, and kills the descendants whose stop deadline has
    /// passed. If the actor is the worker, also marks the forest as stopping.
    pub(crate) fn on_post_stop(&self) {
        if self.is_worker() {
            // `set_stopping` walks all known trees, so this only has to look for a first child.
            self.on_polled();
            self.forest.set_stopping(true);
        } else {
            self.record();
        }
        lock(&self.forest.state).kill_overdue();
    }

    /// Records the outcome of the actor, which runs no further hook, and kills its running descendants.
    pub(crate) fn on_end(&self, outcome: WorkerOutcome) {
        self.on_polled();
        let mut state = lock(&self.forest.state);
        if self.has_tree() {
            state.tree_of(self.actor()).kill(Kill::Running);
        }
        // Only an unlinked worker has a `worker_outcome`. The renewer learns the outcome of a linked worker
        // from a supervision event.
        if self.is_worker() && state.worker_outcome.is_some() {
            state.worker_outcome = Some(outcome);
        }
    }
}

impl RunningHook<'_> {
    /// Disarms the guard, because the hook has returned.
    pub(crate) fn finish(mut self) {
        self.is_finished = true;
    }
}

impl Drop for RunningHook<'_> {
    fn drop(&mut self) {
        if !self.is_finished {
            self.root.on_end(WorkerOutcome::Killed);
        }
    }
}
