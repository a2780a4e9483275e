//! The last known state of each lease.
//!
//! A write is decided on the cached state, which saves a read. That is safe because the store checks the
//! condition of the write. An operation that needs no write reads from the store instead.
//!
//! The cache also supplies a lower bound for new fencing tokens, and shows which leases this process holds,
//! so that it takes the messages about them.

use crate::{
    BootClock, Claim, Clock, Fence, LeaseName, Moment, ReplicaId,
    driver::{Condition, Entry, Key, Liveness, Swap, Version, Write},
    lease::{Lease, Next},
    sync::lock,
};
use std::{
    collections::HashMap,
    sync::{Arc, LazyLock, Mutex},
};

/// The size at which the cache begins to evict. Leases that this process holds are never evicted.
const MIN_CAPACITY: usize = 4_096;

/// The state of a lease at some moment.
#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    pub(super) lease: Arc<Lease>,
    /// `None` if there was no entry.
    pub(super) version: Option<Version>,
    pub(super) liveness: Liveness,
    /// Whether this process holds the lease, as far as it knows.
    is_held_locally: bool,
    taken_at: Moment,
}

impl Snapshot {
    pub(super) fn new(lease: Arc<Lease>, version: Option<Version>, liveness: Liveness) -> Self {
        Self { lease, version, liveness, is_held_locally: false, taken_at: BootClock.now() }
    }

    /// Returns the state of a lease that has no entry.
    fn absent() -> Self {
        static NO_LEASE: LazyLock<Arc<Lease>> = LazyLock::new(Arc::default);
        let lease = NO_LEASE.clone();
        // Only the age of a live entry matters.
        Self {
            lease,
            version: None,
            liveness: Liveness::Expired,
            is_held_locally: false,
            taken_at: Moment::ORIGIN,
        }
    }

    /// Marks the lease as held by this process, which protects it from eviction.
    pub(super) fn held_locally(self) -> Self {
        Self { is_held_locally: true, ..self }
    }

    /// Parses an entry. The error says what is wrong with it.
    pub(super) fn parse(entry: Option<&Entry>) -> Result<Self, String> {
        let Some(entry) = entry else { return Ok(Self::absent()) };
        let lease = Lease::from_text(&entry.value)?;
        Ok(Self::new(Arc::new(lease), Some(entry.version.clone()), entry.liveness))
    }

    /// Returns the swap from this state to the next. If `next` has a holder, the swap waits for replication.
    pub(super) fn swap_to(&self, key: &Key, next: &Next) -> Swap {
        let holder = next.lease.holder();
        Swap {
            key: key.clone(),
            condition: self.condition(),
            write: Write::Put(next.lease.to_text()),
            attachment: next.attachment.clone(),
            ttl: next.ttl,
            ephemeral: holder.is_some_and(|holder| holder.crash_witness),
            confirmed: holder.is_some(),
        }
    }

    /// Returns the condition under which this state may be changed.
    pub(super) fn condition(&self) -> Condition {
        match &self.version {
            None => Condition::Absent,
            Some(version) => Condition::Unchanged { version: version.clone(), live: self.liveness.is_live() },
        }
    }
}

/// The leases that this process has seen.
#[derive(Debug, Default)]
pub(super) struct LeaseCache {
    // A std mutex: it is never held across an await.
    leases: Mutex<Leases>,
}

#[derive(Debug, Default)]
struct Leases {
    by_name: HashMap<LeaseName, Snapshot>,
    /// The size at which the next eviction happens, unless [`MIN_CAPACITY`] is larger.
    eviction_threshold: usize,
}

impl LeaseCache {
    /// Returns the expected present state of a lease. A lease that was never seen is expected to have no
    /// entry; the store detects a wrong guess.
    pub(super) fn recall(&self, name: &LeaseName) -> Snapshot {
        let Some(mut snapshot) = lock(&self.leases).by_name.get(name).cloned() else {
            return Snapshot::absent();
        };
        if let Liveness::Live(left) = snapshot.liveness
            && BootClock.now().since(snapshot.taken_at) >= left
        {
            snapshot.liveness = Liveness::Expired;
        }
        snapshot
    }

    /// Returns whether a lease was live when it was last seen, however long ago that was.
    pub(super) fn was_live(&self, name: &LeaseName) -> bool {
        lock(&self.leases).by_name.get(name).is_some_and(|snapshot| snapshot.liveness.is_live())
    }

    /// Returns the last known fencing token of a lease.
    pub(super) fn fence(&self, name: &LeaseName) -> Option<Fence> {
        lock(&self.leases).by_name.get(name)?.lease.fence
    }

    /// Returns the last known lease and its version, if this claim held it then.
    pub(super) fn held_by(&self, claim: &Claim) -> Option<(Arc<Lease>, Version)> {
        let leases = lock(&self.leases);
        let snapshot = leases.by_name.get(&claim.name).filter(|snapshot| snapshot.lease.is_held_by(claim))?;
        Some((snapshot.lease.clone(), snapshot.version.clone()?))
    }

    /// Stores the state of a lease. Adding a new name to a full cache first evicts all leases that this
    /// process does not hold.
    pub(super) fn remember(&self, name: &LeaseName, mut snapshot: Snapshot) {
        let mut leases = lock(&self.leases);
        let attempt = |snapshot: &Snapshot| snapshot.lease.holder().map(|holder| holder.attempt);
        if let Some(previous) = leases.by_name.get_mut(name) {
            // A state that was read from the store is never flagged as locally held, so keep the flag for as
            // long as the holder's attempt id is the same.
            snapshot.is_held_locally |= previous.is_held_locally && attempt(previous) == attempt(&snapshot);
            *previous = snapshot;
            return;
        }

        if leases.by_name.len() >= leases.eviction_threshold.max(MIN_CAPACITY) {
            leases.by_name.retain(|_, snapshot| snapshot.is_held_locally);
            // Let the map double before the next eviction, which amortizes the cost of the scan.
            leases.eviction_threshold = leases.by_name.len() * 2;
        }
        leases.by_name.insert(name.clone(), snapshot);
    }

    /// Returns whether this process holds the lease as `replica`, as far as it knows.
    pub(super) fn is_held_here(&self, name: &LeaseName, replica: &ReplicaId) -> bool {
        let snapshot = self.recall(name);
        snapshot.is_held_locally && snapshot.lease.holder().is_some_and(|holder| holder.replica == *replica)
    }

    pub(super) fn forget(&self, name: &LeaseName) {
        lock(&self.leases).by_name.remove(name);
    }
}
