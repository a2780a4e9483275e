//! Reads the store from the test itself, and acts on it as an operator would.

use super::Site;
use crate::{History, Replica, with_long_timeouts};
use leasehold::{
    Fence, LeaseName, ReplicaId, SharedStore,
    store::{Candidacy, Capabilities, Force, LeaseRecord, LeaseState, Renew, Renewal},
};
use leasehold_redis::RedisStore;
use leasehold_sqlite::SqliteStore;
use leasehold_testkit::steps::{self, blocking_eventually, blocking_poll};
use std::time::Duration;

fn lease(name: &str) -> LeaseName {
    LeaseName::new(name).expect("a good name")
}

impl Site {
    pub(super) fn store(&self) -> &SharedStore {
        self.store.get_or_init(|| {
            let address = with_long_timeouts(&self.address);
            self.runtime.block_on(leasehold::connect(&address)).expect("the test's own store")
        })
    }

    /// Returns the capabilities of the store.
    ///
    /// # Panics
    /// If it cannot be opened.
    #[must_use]
    pub fn capabilities(&self) -> &Capabilities {
        self.store().capabilities()
    }

    /// Returns the number of connections to the store's server, including the test's own, or 0 if it does not
    /// report them.
    ///
    /// # Panics
    /// If it does not answer.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.store();
        self.server().connections()
    }

    /// Waits until this replica is in the roster of the lease.
    pub fn wait_until_in_line(&self, replica: &Replica) {
        let is_replica = |candidacy: &Candidacy| candidacy.replica.as_str() == replica.id();
        blocking_eventually(&format!("{} is in line", replica.id()), || self.roster().iter().any(is_replica));
    }

    /// Waits until the roster of the lease is empty. The entries of killed processes must expire for that.
    pub fn wait_until_nobody_is_in_line(&self) {
        blocking_eventually("nobody is in line", || self.roster().is_empty());
    }

    /// Empties the roster of the lease, as the expiry of its entries would.
    ///
    /// # Panics
    /// If the store fails.
    pub fn clear_roster(&self) {
        for candidacy in self.roster() {
            self.runtime.block_on(self.store().withdraw(&candidacy)).expect("a writable store");
        }
    }

    fn roster(&self) -> Vec<Candidacy> {
        self.runtime.block_on(self.store().candidates(&lease(&self.lease()))).expect("a readable store")
    }

    /// Reads the lease's record through the test's own connection.
    ///
    /// # Panics
    /// If the store cannot be read.
    #[must_use]
    pub fn inspect(&self) -> LeaseRecord {
        self.runtime.block_on(self.store().inspect(&lease(&self.lease()))).expect("a readable store")
    }

    /// Returns the fencing token of the present claim, or 0 if nobody holds the lease.
    #[must_use]
    pub fn fence(&self) -> u64 {
        self.inspect().claim().map_or(0, |claim| claim.fence.get())
    }

    /// Makes the later tokens of the vacant lease higher than `token`.
    ///
    /// # Panics
    /// If the store fails.
    pub fn raise_counter(&self, token: u64) {
        let token = Fence::new(token).expect("a token");
        let name = lease(&self.lease());
        self.runtime.block_on(self.store().raise_counter(&name, token, None)).expect("a writable store");
    }

    /// Ends the ttl of a lease now, and notifies its waiters.
    ///
    /// # Panics
    /// If nobody holds it, or if the store is neither SQLite nor Redis.
    pub fn expire(&self, name: &str) {
        let address = with_long_timeouts(&self.address);
        self.runtime.block_on(async {
            if address.starts_with("sqlite:") {
                steps::expire(SqliteStore::open(&address).await.expect("a store").driver(), name).await;
            } else {
                steps::expire(RedisStore::open(&address).await.expect("a store").driver(), name).await;
            }
        });
    }

    /// Shortens the ttl of a dead or paused holder to a second or two, so that the store's own timer ends it.
    /// Returns the earliest instant of the expiry. Waiters are not notified, so start them afterwards.
    ///
    /// # Panics
    /// If nobody holds the lease.
    pub fn shorten_ttl(&self) -> u64 {
        let claim = self.inspect().claim().expect("a holder").clone();
        let ttl = self.capabilities().min_ttl.max(Duration::from_secs(1));
        let sent = History::now();
        let answers = self.runtime.block_on(self.store().renew(&[Renewal { claim, ttl }]));
        assert!(matches!(answers[..], [Renew::Renewed { .. }]), "{answers:?}");
        sent + ttl.as_nanos() as u64
    }

    /// Forces the release of the lease, as an operator does. Returns the holder and its fencing token, if
    /// there was one.
    ///
    /// # Panics
    /// If the store does not answer.
    pub fn force(&self) -> Option<(String, u64)> {
        let by = ReplicaId::new("operator").expect("a good id");
        match self.runtime.block_on(self.store().force_release(&lease(&self.lease()), &by, "testing")) {
            Force::Forced { fence, replica } => Some((replica.to_string(), fence.get())),
            Force::Vacant => None,
            other => panic!("{other:?}"),
        }
    }

    /// Waits until the lease is held under a higher fencing token, and returns that token.
    pub fn wait_for_fence_above(&self, fence: u64) -> u64 {
        blocking_poll("a new term", || Some(self.fence()).filter(|next| *next > fence))
    }

    /// Waits until the lease is neither held nor reserved.
    pub fn wait_until_vacant(&self) {
        blocking_eventually("the lease is vacant", || self.inspect().state == LeaseState::Vacant);
    }
}
