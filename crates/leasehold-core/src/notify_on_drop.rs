//! Notifies a task when a handle is dropped, so that the task need not poll.

use std::sync::Arc;
use tokio::sync::Notify;

/// Calls [`Notify::notify_one`] when dropped. That stores a permit, so a task that waits later still wakes
/// up.
#[derive(Debug)]
pub(crate) struct NotifyOnDrop(pub(crate) Arc<Notify>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}
