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
        use Trouble::{Cut, Force, HandOver, Kill, Pause, Restart, Terminate};
        // The last three are for stores that have a server.
        let all = [Kill, Pause, Terminate, HandOver, Force, Kill, Pause, Cut, Cut, Restart];
        all[dice.random_range(0..if site.server().is_some() { 10 } else { 7 })]
    }
}
