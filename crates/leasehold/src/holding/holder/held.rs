//! What a holder knows of its term: the worker, the request to end it, and the release.

use crate::{
    holding::renewer::WorkerCell, observe::event::WorkerOutcome, support::reply::Callback, worker::Notice,
};
use leasehold_core::{LostCause, Moment, Release, ReleaseOptions};
use std::sync::Arc;
use tokio::sync::oneshot;

#[derive(Default)]
pub(super) struct HeldWorker {
    pub(super) slot: Arc<WorkerCell>,
    /// Set once the worker has started.
    pub(super) notify: Option<Callback<Notice>>,
    /// Receives the note of a worker that was asked to finish.
    pub(super) note: Option<oneshot::Receiver<Option<Vec<u8>>>>,
    /// When the worker was asked to end, or ended.
    pub(super) stopping: Option<Moment>,
    pub(super) outcome: Option<WorkerOutcome>,
}

/// The request to end the term.
pub(super) struct Asked {
    pub(super) by: Arc<str>,
    pub(super) reason: Arc<str>,
    /// Why the term will be over, unless something else ends it first.
    pub(super) cause: LostCause,
}

/// The release, after the worker and the renewer have ended.
pub(super) struct Leaving {
    pub(super) options: ReleaseOptions,
    pub(super) answer: Option<Release>,
}
