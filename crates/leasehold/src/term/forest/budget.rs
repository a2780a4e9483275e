//! Limits the time that a node spends on periodic walks, however many terms its actors belong to.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

/// With this, the walks of each count take about a hundredth of a core.
const INTERVAL_PER_ACTOR: Duration = Duration::from_micros(50);

/// Counts the actors that a node walks. Clones share the count.
#[derive(Debug, Clone, Default)]
pub(crate) struct WalkBudget(Arc<Counts>);

/// Trees that stop are counted apart, so that idle ones do not delay their walks.
#[derive(Debug, Default)]
struct Counts {
    running: AtomicUsize,
    stopping: AtomicUsize,
}

/// The actors that one term adds to the count.
#[derive(Default)]
pub(super) struct Share {
    budget: WalkBudget,
    actors: usize,
    is_stopping: bool,
}

impl Share {
    pub(super) const fn of(budget: WalkBudget) -> Self {
        Self { budget, actors: 0, is_stopping: false }
    }

    fn count(&self) -> &AtomicUsize {
        if self.is_stopping { &self.budget.0.stopping } else { &self.budget.0.running }
    }

    pub(super) fn set_stopping(&mut self, is_stopping: bool) {
        let actors = self.actors;
        self.set(0);
        self.is_stopping = is_stopping;
        self.set(actors);
    }

    pub(super) fn set(&mut self, actors: usize) {
        self.count().fetch_add(actors, Relaxed);
        self.count().fetch_sub(self.actors, Relaxed);
        self.actors = actors;
    }

    /// The shortest time between two walks of this term.
    pub(super) fn interval(&self) -> Duration {
        INTERVAL_PER_ACTOR * u32::try_from(self.count().load(Relaxed)).unwrap_or(u32::MAX)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}
