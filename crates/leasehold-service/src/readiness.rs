//! Whether all that a network serves can work.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// Counts the failures that last until an operator acts. A [`Replica`](crate::Replica) is not ready while there is one.
#[derive(Debug, Clone, Default)]
pub struct Readiness(Arc<AtomicUsize>);

/// One such failure, until it is dropped.
#[derive(Debug)]
#[must_use = "dropping it ends the failure"]
pub struct Unready(Readiness);

impl Readiness {
    /// Whether there is no failure.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.0.load(Relaxed) == 0
    }

    /// Begins a failure.
    pub fn fail(&self) -> Unready {
        self.0.fetch_add(1, Relaxed);
        Unready(self.clone())
    }
}

impl Drop for Unready {
    fn drop(&mut self) {
        let Readiness(failures) = &self.0;
        failures.fetch_sub(1, Relaxed);
    }
}
