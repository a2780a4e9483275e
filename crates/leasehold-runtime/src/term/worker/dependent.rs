//! Workers that depend on a parent term in addition to their own.

use super::factory::{SpawnedWorker, WorkerFactory};
use crate::term::Term;
use ractor::{ActorCell, SpawnErr};
use std::sync::Arc;
use tokio::runtime::Handle;

/// Wraps a factory so that, once `parent` has lost its lease, no worker starts and [`Term::check`] fails in
/// those that are running.
///
/// The parent's lease is released only after these workers have ended (I6 in `docs/invariants.md`). The owner
/// of `parent` must stop them when that term ends.
pub(crate) struct DependentFactory {
    pub(crate) inner: Arc<dyn WorkerFactory>,
    pub(crate) parent: Term,
}

impl WorkerFactory for DependentFactory {
    fn spawn_worker(
        &self,
        term: Term,
        renewer: ActorCell,
        worker_runtime: &Handle,
    ) -> Result<SpawnedWorker, SpawnErr> {
        self.parent.check().map_err(|lost| SpawnErr::StartupFailed(Box::new(lost)))?;
        // The parent's release waits for this guard, which is kept until the new worker has been joined.
        let release_guard = self.parent.work.children.add_dependent()?;
        let worker = self.inner.spawn_worker(term.limited_by(&self.parent), renewer, worker_runtime)?;
        term.work.children.keep_until_joined(release_guard);
        Ok(worker)
    }

    fn has_startup_phase(&self) -> bool {
        self.inner.has_startup_phase()
    }
}
