//! Tells a database adapter which run of a schedule is calling it.
//!
//! A [`SlotId`](super::SlotId) is the same for all attempts, so it cannot say which of two is the later one.

use crate::{Fence, LeaseName};

tokio::task_local! {
    static CURRENT: CurrentRun;
}

/// The run whose job is being polled.
#[derive(Debug, Clone)]
pub struct CurrentRun {
    /// The lease of the run. All attempts of a slot hold the same one.
    pub lease: LeaseName,
    /// The fencing token of the run. A later attempt has a higher one.
    pub fence: Fence,
}

impl CurrentRun {
    /// Returns `None` outside of a job, and in the tasks that a job has spawned.
    #[must_use]
    pub fn get() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Makes this the current run while `job` is polled.
    pub fn scope<F: Future>(self, job: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, job)
    }
}
