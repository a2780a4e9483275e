//! The settings of a [`Campaign`](super::Campaign).

use crate::{Fence, Moment, ReplicaId, Timing};
use std::time::Duration;

/// How long to campaign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// Make one attempt. If another replica holds the lease, the campaign ends.
    Try,
    /// Campaign until this moment.
    Until(Moment),
    /// Campaign without a time limit.
    Forever,
}

/// The settings of a campaign.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// The replica that wants the lease.
    pub me: ReplicaId,
    /// The durations of the lease.
    pub timing: Timing,
    /// How long to campaign.
    pub patience: Patience,
    /// The delay between the requests of consecutive waiters when the lease becomes vacant. It should be the
    /// time in which a waiter usually learns that another one has acquired the lease.
    pub stride: Duration,
    /// The highest fencing token of this lease that this process has ever seen. The store must issue a higher
    /// one.
    pub floor: Option<Fence>,
    /// Seeds the jitter.
    pub seed: u64,
}
