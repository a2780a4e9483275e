//! Tracks persistent failures of a network's services, for the readiness probe.

use std::{
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

/// Counts the failures that last until an operator acts. A [`Replica`](crate::Replica) is not ready while the
/// count is above zero.
#[derive(Debug, Clone, Default)]
pub struct Readiness(Arc<AtomicUsize>);

/// A failure that counts against [`Readiness`] until this guard is dropped.
#[derive(Debug)]
#[must_use = "dropping it ends the failure"]
pub struct Unready(Readiness);

/// A replica's conditions for readiness. `/readyz` asks for them even before the network exists.
#[derive(Default)]
pub(crate) struct Probe {
    /// Whether `Replica::run` has been called, and has not begun to shut down.
    pub(crate) is_running: AtomicBool,
    /// The readiness of the network, which is set when the network has started.
    pub(crate) network: OnceLock<Readiness>,
    /// The check that the application has given to its telemetry, if any.
    pub(crate) user_check: Option<Arc<dyn Fn() -> bool + Send + Sync>>,
}

impl Probe {
    pub(crate) fn is_ready(&self) -> bool {
        self.is_running.load(Relaxed) && self.network.get().is_some_and(Readiness::is_ready)
    }

    /// This is not a part of `is_ready`, because `/readyz` makes this check itself.
    pub(crate) fn passes_user_check(&self) -> bool {
        self.user_check.as_ref().is_none_or(|check| check())
    }
}

impl fmt::Debug for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Probe").field("is_ready", &self.is_ready()).finish_non_exhaustive()
    }
}

impl Readiness {
    /// Returns whether there is no failure.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.0.load(Relaxed) == 0
    }

    /// Records a failure, which lasts until the returned guard is dropped.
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
