//! Limits the time that a node spends on periodic walks, however many terms its actors belong to.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

/// With this, the walks take about a hundredth of a core.
const INTERVAL_PER_ACTOR: Duration = Duration::from_micros(50);

/// Counts the actors that a node walks. Clones share the count.
#[derive(Debug, Clone, Default)]
pub(crate) struct WalkBudget(Arc<AtomicUsize>);

/// The actors that one term adds to the count.
#[derive(Default)]
pub(super) struct Share {
    budget: WalkBudget,
    actors: usize,
}

impl Share {
    pub(super) const fn of(budget: WalkBudget) -> Self {
        Self { budget, actors: 0 }
    }

    pub(super) fn set(&mut self, actors: usize) {
        self.budget.0.fetch_add(actors, Relaxed);
        self.budget.0.fetch_sub(self.actors, Relaxed);
        self.actors = actors;
    }

    /// The shortest time between two walks of any term of the node.
    pub(super) fn interval(&self) -> Duration {
        INTERVAL_PER_ACTOR * u32::try_from(self.budget.0.load(Relaxed)).unwrap_or(u32::MAX)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}
