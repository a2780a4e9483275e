//! What the callers of a queue wait for.

use leasehold_core::LeaseName;
use std::sync::Arc;

/// Leases of which a caller wants any one. A plain lease is a choice with one place.
#[derive(Debug, Clone)]
pub(crate) struct LeaseChoice {
    /// The name that the caller has given.
    pub(crate) name: LeaseName,
    /// The name under which its waiters are listed.
    pub(crate) roster: LeaseName,
    pub(crate) places: Arc<[LeaseName]>,
}

impl LeaseChoice {
    /// The places of a semaphore have other names than the semaphore, even if there is only one.
    pub(crate) fn is_semaphore(&self) -> bool {
        self.places[0] != self.name
    }
}

impl From<LeaseName> for LeaseChoice {
    fn from(name: LeaseName) -> Self {
        Self { roster: name.clone(), places: Arc::new([name.clone()]), name }
    }
}

/// How a caller wants its lease. Only a plain lease can be shared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Exclusive,
    Shared,
    /// Shared, and whoever waits, it joins a live shared term, and takes a lease that is reserved for its replica.
    SharedAtOnce,
}

impl Access {
    pub(crate) const fn is_shared(self) -> bool {
        !matches!(self, Self::Exclusive)
    }
}
