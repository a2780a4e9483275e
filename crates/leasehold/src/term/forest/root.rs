//! What an actor of the term tells the forest, from within its hooks.

use super::{Forest, Kill};
use crate::observe::event::WorkerOutcome;
use leasehold_core::sync::lock;
use ractor::ActorCell;
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// A worker that begins as the renewer's child.
    Worker,
    /// The worker of `lead_tree`, which has no supervisor.
    Tree,
    /// An actor that the worker has started in its term.
    Child,
}

/// An actor that the term itself has started.
pub(crate) struct Root {
    forest: Arc<Forest>,
    role: Role,
    /// Set by its first hook.
    actor: OnceLock<ActorCell>,
    has_tree: AtomicBool,
}

/// A hook that runs. Unless it succeeds, its actor ends, and ractor drops the hook before it detaches the children.
pub(crate) struct RunningHook<'a>(Option<&'a Root>);

impl Root {
    pub(in crate::term) const fn new(forest: Arc<Forest>, role: Role) -> Self {
        Self { forest, role, actor: OnceLock::new(), has_tree: AtomicBool::new(false) }
    }

    fn actor(&self) -> &ActorCell {
        self.actor.get().expect("`pre_start` is the first hook")
    }

    fn has_tree(&self) -> bool {
        self.has_tree.load(Ordering::Relaxed)
    }

    /// Returns false if the term is over already.
    pub(crate) fn on_pre_start(&self, actor: ActorCell) -> bool {
        let mut state = lock(&self.forest.state);
        if self.role != Role::Child {
            state.worker = Some(actor.clone());
        }
        if self.role == Role::Tree {
            state.worker_outcome = Some(WorkerOutcome::Killed);
        }
        let _ = self.actor.set(actor);
        state.killed.is_none()
    }

    pub(crate) fn begin_hook(&self) -> RunningHook<'_> {
        RunningHook(Some(self))
    }

    /// The actor may have linked children in this poll, and a kill can end it before the next.
    pub(crate) fn on_polled(&self) {
        if !self.has_tree() || self.forest.is_over.load(Ordering::SeqCst) {
            self.record();
        }
    }

    /// Records its descendants, and kills them if the term is over.
    ///
    /// A kill of the renewer, or of any actor above it, would detach the whole tree before it could be walked. So an actor with
    /// children is unlinked from the renewer, and the renewer's guard alone ends it (I5).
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
        if self.role != Role::Child {
            state.worker_outcome.get_or_insert(WorkerOutcome::Killed);
        }
        match state.killed {
            Some(which) => state.tree_of(actor).kill(which),
            None => state.tree_of(actor).record(),
        }
        self.forest.keep_walking(&mut state);
    }

    pub(crate) fn on_child_started(&self, child: &ActorCell) {
        if self.has_tree() {
            lock(&self.forest.state).tree_of(self.actor()).record_child(child);
        }
    }

    /// Returns whether the child was seen with children of its own.
    pub(crate) fn on_child_ended(&self, child: &ActorCell) -> bool {
        self.has_tree() && lock(&self.forest.state).tree_of(self.actor()).forget_supervisor(child)
    }

    pub(crate) const fn role(&self) -> Role {
        self.role
    }

    /// Whether the worker of its term is asked to stop. This is valid until that worker's `post_stop` begins.
    pub(crate) fn is_asked_to_stop(&self) -> bool {
        lock(&self.forest.state).is_stopping
    }

    pub(crate) fn on_post_stop(&self) {
        if self.role == Role::Child {
            self.record();
        } else {
            self.on_polled();
            self.forest.set_stopping(true);
        }
        lock(&self.forest.state).kill_overdue();
    }

    /// The actor ends, and runs no further hook.
    pub(crate) fn on_end(&self, outcome: WorkerOutcome) {
        self.on_polled();
        let mut state = lock(&self.forest.state);
        if self.has_tree() {
            state.tree_of(self.actor()).kill(Kill::Running);
        }
        if self.role != Role::Child && state.worker_outcome.is_some() {
            state.worker_outcome = Some(outcome);
        }
    }
}

impl RunningHook<'_> {
    pub(crate) fn finish(mut self) {
        self.0 = None;
    }
}

impl Drop for RunningHook<'_> {
    fn drop(&mut self) {
        if let Some(root) = self.0 {
            root.on_end(WorkerOutcome::Killed);
        }
    }
}
