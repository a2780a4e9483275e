//! Lets the callers of one process that have the same fencing token share one guard of a resource's gate, so
//! that they do not compete for its entry in the store.
//!
//! A *gate* is a lock in the store that keeps other writers out of a resource. To *close* it is to acquire
//! it.

use crate::{Admit, Fence, GateGuard, driver::Key, sync::lock};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, Weak},
};
use tokio::sync::OnceCell;

/// The first caller's result, shared with all callers that arrive while it waits for the gate or holds it.
type GateCell = OnceCell<Result<GateGuard, Admit>>;

/// The cell of each gate and token. The references are weak, so that the gate opens when the last caller
/// drops its guard.
#[derive(Debug, Default)]
pub(super) struct SharedGates(Mutex<HashMap<(Key, Fence), Weak<GateCell>>>);

impl SharedGates {
    /// Joins the callers that hold the gate or wait for it. `close` acquires the gate in the store. It runs
    /// only if there are no such callers, or if they are cancelled before they get the gate.
    pub(super) async fn join(
        &self,
        key: Key,
        fence: Fence,
        close: impl Future<Output = Result<GateGuard, Admit>>,
    ) -> Result<GateGuard, Admit> {
        let cell = self.get_or_create_cell((key, fence));
        match cell.get_or_init(|| close).await {
            Ok(guard) => Ok(guard.share(cell.clone())),
            Err(failure) => Err(failure.clone()),
        }
    }

    /// Returns the cell for this gate and token. A cell with a failure, or with a guard that is no longer
    /// trusted, is replaced.
    fn get_or_create_cell(&self, key: (Key, Fence)) -> Arc<GateCell> {
        let mut cells = lock(&self.0);
        if let Some(cell) = cells.get(&key).and_then(Weak::upgrade)
            && cell.get().is_none_or(|result| result.as_ref().is_ok_and(GateGuard::is_trusted))
        {
            return cell;
        }
        cells.retain(|_, cell| cell.strong_count() > 0);
        let cell = Arc::default();
        cells.insert(key, Arc::downgrade(&cell));
        cell
    }
}
