//! Finds the child that has ended in a supervision event.

use ractor::{ActorId, SupervisionEvent};

/// Returns the child that has ended, if the event reports one.
///
/// The event contains the child's state if it ended normally or was killed. The state may own running tasks, so
/// it is dropped here at once, and the supervisor does not keep it alive.
pub(crate) fn ended(event: SupervisionEvent) -> Option<ActorId> {
    match event {
        SupervisionEvent::ActorTerminated(cell, state, _) => {
            drop(state);
            Some(cell.get_id())
        }
        SupervisionEvent::ActorFailed(cell, _) => Some(cell.get_id()),
        // ractor may add other events.
        _ => None,
    }
}
