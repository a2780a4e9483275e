//! The linked descendants of one actor, also those that ractor has detached.

use ractor::{ActorCell, ActorId, ActorStatus};
use std::collections::{BTreeMap, HashSet, VecDeque};

/// Which descendants are killed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kill {
    /// Those that ractor kills with their parent. Those that stop or drain may finish.
    Running,
    All,
}

pub(super) struct Descendants {
    root: ActorCell,
    /// A parent is older than its children, so it comes first.
    known: BTreeMap<ActorId, Descendant>,
    /// Set once the root or its term has ended. From then on, the known actors have no links.
    killed: Option<Kill>,
    /// The first one that was killed while it stopped or drained.
    interrupted: Option<ActorCell>,
}

struct Descendant {
    actor: ActorCell,
    parent: ActorCell,
    is_killed: bool,
}

impl Descendants {
    pub(super) const fn of(root: ActorCell) -> Self {
        Self { root, known: BTreeMap::new(), killed: None, interrupted: None }
    }

    pub(super) fn len(&self) -> usize {
        self.known.len()
    }

    pub(super) fn actors(&self) -> Vec<ActorCell> {
        self.known.values().map(|descendant| descendant.actor.clone()).collect()
    }

    pub(super) fn interrupted(&self) -> Option<ActorCell> {
        self.interrupted.clone()
    }

    /// Whether one of them stops or drains, and was not killed.
    pub(super) fn has_stopping(&self) -> bool {
        self.known.values().any(|descendant| !descendant.is_killed && is_stopping(&descendant.actor))
    }

    /// Whether the root and all that were known at the last walk have ended.
    pub(super) fn have_ended(&self) -> bool {
        self.known.is_empty() && self.root.get_status() == ActorStatus::Stopped
    }

    /// Walks the tree, and forgets the actors that have ended or left it.
    pub(super) fn record(&mut self) {
        self.known.retain(|_, descendant| descendant.actor.get_status() != ActorStatus::Stopped);
        if self.killed.is_some() {
            return;
        }
        self.record_below(&self.root.clone());
        let departed = self.known.values().filter(|descendant| self.has_departed(descendant));
        for actor in departed.map(|descendant| descendant.actor.clone()).collect::<Vec<_>>() {
            self.known.remove(&actor.get_id());
            for below in walk(&actor) {
                self.known.remove(&below.actor.get_id());
            }
        }
    }

    /// Records a child of the root, and its descendants.
    pub(super) fn record_child(&mut self, child: &ActorCell) {
        // The root also hears of actors that it only monitors.
        if self.killed.is_none() && child.try_get_supervisor().as_ref() == Some(&self.root) {
            self.insert(Descendant { actor: child.clone(), parent: self.root.clone(), is_killed: false });
            self.record_below(child);
        }
    }

    fn record_below(&mut self, top: &ActorCell) {
        for descendant in walk(top) {
            self.insert(descendant);
        }
    }

    fn insert(&mut self, descendant: Descendant) {
        self.known.insert(descendant.actor.get_id(), descendant);
    }

    /// Whether the user has taken it out of the tree. ractor does that only when an ancestor ends.
    fn has_departed(&self, Descendant { actor, parent, .. }: &Descendant) -> bool {
        match actor.try_get_supervisor() {
            Some(other) => other != self.root && !self.known.contains_key(&other.get_id()),
            None if is_stopping(actor) => false,
            None if *parent == self.root => parent.get_status() < ActorStatus::Stopped,
            None => parent.get_status() < ActorStatus::Stopping && parent.try_get_supervisor().is_some(),
        }
    }

    /// Kills them, for a root that ends by itself.
    pub(super) fn kill(&mut self, which: Kill) {
        self.unlink_all(which);
        self.kill_unlinked();
    }

    pub(super) fn kill_with_root(&mut self, which: Kill) {
        self.unlink_all(which);
        self.root.kill();
        self.kill_unlinked();
    }

    /// With their links, a killed parent would detach its descendants on another thread before they are seen.
    fn unlink_all(&mut self, which: Kill) {
        self.record();
        self.killed = self.killed.max(Some(which));
        self.unlink_below(&self.root.clone());
    }

    /// Parents come first, so that none goes on because a child that it waits for has ended.
    fn kill_unlinked(&mut self) {
        let spares_stopping = self.killed == Some(Kill::Running);
        let mut pending = VecDeque::from(self.actors());
        while let Some(actor) = pending.pop_front() {
            // It may link further children meanwhile.
            while let found @ [_, ..] = &self.unlink_below(&actor)[..] {
                pending.extend(found.iter().cloned());
            }
            let was_stopping = is_stopping(&actor);
            let Some(descendant) = self.known.get_mut(&actor.get_id()) else { continue };
            if descendant.is_killed || (was_stopping && spares_stopping) {
                continue;
            }
            descendant.is_killed = true;
            for child in kill_and_refuse_children(&actor) {
                pending.push_back(child.clone());
                self.insert(Descendant { actor: child, parent: actor.clone(), is_killed: false });
            }
            pending.extend(self.unlink_below(&actor));
            if was_stopping {
                self.interrupted.get_or_insert(actor);
            }
        }
    }

    /// Records and unlinks the descendants of `top`, and returns them.
    fn unlink_below(&mut self, top: &ActorCell) -> Vec<ActorCell> {
        let mut found = Vec::new();
        for descendant in walk(top) {
            descendant.actor.unlink(descendant.parent.clone());
            found.push(descendant.actor.clone());
            self.insert(descendant);
        }
        found
    }
}

/// A kill takes effect only at the next `.await`. Until then, the actor could link a child that nobody would see.
///
/// Returns its children of just before and after the kill, because it may end and detach them at once.
fn kill_and_refuse_children(actor: &ActorCell) -> Vec<ActorCell> {
    let mut children = actor.get_children();
    actor.kill();
    children.extend(actor.get_children());
    #[expect(
        clippy::disallowed_methods,
        reason = "an actor that drains gets no new child, and the kill overtakes the drain"
    )]
    let _ = actor.drain();
    // This changes nothing, but takes ractor's lock of all links, and so waits for a link that has begun.
    actor.unlink(actor.clone());
    children
}

fn is_stopping(actor: &ActorCell) -> bool {
    matches!(actor.get_status(), ActorStatus::Draining | ActorStatus::Stopping)
}

fn walk(top: &ActorCell) -> Vec<Descendant> {
    let mut found = Vec::new();
    // ractor allows links in a circle.
    let mut seen = HashSet::new();
    let mut parent = top.clone();
    for next in 0.. {
        for actor in parent.get_children() {
            if actor != *top && seen.insert(actor.get_id()) {
                found.push(Descendant { actor, parent: parent.clone(), is_killed: false });
            }
        }
        let Some(descendant) = found.get(next) else { break };
        parent = descendant.actor.clone();
    }
    found
}
