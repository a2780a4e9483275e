//! The result of work under a lease.

use crate::observe::standing::Stood;
use leasehold_core::{Fence, LostCause, Release};

/// The return value of work that ran under a lease, and a report on whether the lease was held throughout.
#[derive(Debug, Clone)]
#[non_exhaustive]
#[must_use = "after `hold_scoped`, its `output` may be the error of the work; `lost` says whether the lease was held to the end"]
pub struct Finished<T> {
    /// What the work returned.
    pub output: T,
    /// The fencing token under which the work ran.
    pub fence: Fence,
    /// Set if the lease was lost before the work returned. In that case, another replica may have held the
    /// lease during the last steps of the work. If these steps wrote to a resource that does not check
    /// fencing tokens, look for conflicting writes.
    pub lost: Option<LostCause>,
    /// Whether a linked descendant of the work's actors was killed while it was still stopping or
    /// draining. Such actors get up to one ttl to finish after the work has returned.
    pub interrupted: bool,
    /// The store's answer to the release, if a release was sent. Unless it is `Released`, the next holder may
    /// have to wait until the lease expires.
    pub release: Option<Release>,
    /// The states that the lease went through, such as held or lost, in order. The last one says how it
    /// ended. Consecutive states of one kind are merged. If several leases were held together, these are the
    /// states of the first.
    pub standings: Vec<Stood>,
}
