//! The faults of replicas and of their store.

use leasehold_tests::Site;
use rand::{RngExt, rngs::StdRng};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Trouble {
    /// SIGKILL.
    Kill,
    /// SIGTERM.
    Terminate,
    /// SIGSTOP, and SIGCONT after a while.
    Pause,
    /// An operator asks the leader to hand over.
    HandOver,
    /// An operator ends the claim.
    Force,
    /// For a while, the traffic of some replicas to the store is dropped silently.
    Cut,
    /// The store's server is killed, and started again.
    Restart,
}

impl Trouble {
    /// A random fault that applies to this store.
    pub(crate) fn any(site: &Site, dice: &mut StdRng) -> Self {
        let all = [
            Self::Kill,
            Self::Pause,
            Self::Terminate,
            Self::HandOver,
            Self::Force,
            Self::Kill,
            Self::Pause,
            // Those below are for stores that have a server.
            Self::Cut,
            Self::Cut,
            Self::Restart,
        ];
        all[dice.random_range(0..if site.server().is_some() { 10 } else { 7 })]
    }
}
