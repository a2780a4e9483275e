//! What can be done to replicas and their store.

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
    /// Some replicas do not reach the store for a while, and nobody tells them.
    Cut,
    /// The store's server is killed, and started again.
    Restart,
}

impl Trouble {
    /// Any that the store can have.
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
