//! Says which replicas check each other's reachability, and whether another process has connected to this one.
//!
//! A replica cannot find out by itself whether others can connect to it, and checks between all pairs would not
//! scale. So the replicas of an election or a group form a [`Ring`], ordered by id, in which each is a *witness* for
//! its next neighbours. The checks need the store, so `node/witness.rs` runs them.

use crate::support::seed;
use leasehold_core::{AttemptId, ReplicaId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::{sync::watch, time::Instant};

/// The most neighbours that a replica checks in one ring. If all fail, it may be unable to dial at all.
pub(crate) const MAX_NEIGHBOURS: usize = 8;

/// The state of the reachability checks that the elections and the listener of one network share. Clones
/// refer to the same state.
#[derive(Debug, Clone, Default)]
pub struct Witnesses {
    pub(crate) shared: Arc<Shared>,
}

#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// The replicas that follow this one in each ring, by the id of the ring.
    pub(crate) rings: watch::Sender<BTreeMap<u64, Vec<Peer>>>,
    /// When another process last opened a connection.
    pub(crate) last_connection_at: watch::Sender<Option<Instant>>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Peer {
    pub(crate) replica: ReplicaId,
    /// The id of the peer's entry in the store's list of replicas, if that entry lasts as long as its
    /// process.
    entry: Option<AttemptId>,
}

/// A set of replicas that check each other's reachability. Dropping it removes the set from [`Witnesses`].
#[derive(Debug)]
pub struct Ring {
    witnesses: Witnesses,
    id: u64,
}

impl Ring {
    /// Replaces the members of the ring. `me` is this replica's id, which determines its position.
    pub fn set<'a>(&self, me: &ReplicaId, members: impl IntoIterator<Item = &'a ReplicaId>) {
        self.set_entries(me, members.into_iter().map(|id| (id, None)));
    }

    /// Replaces the members like [`set`](Self::set), with the ids of their entries. A new id shows a restart,
    /// and that member is checked without delay.
    pub(crate) fn set_entries<'a>(
        &self,
        me: &ReplicaId,
        members: impl Iterator<Item = (&'a ReplicaId, Option<AttemptId>)>,
    ) {
        // The key sorts the ids above this replica's first, and then wraps around.
        let others: BTreeMap<_, _> =
            members.filter(|(id, _)| *id != me).map(|(id, entry)| ((id < me, id), entry)).collect();
        let next_peers: Vec<_> = others
            .into_iter()
            .take(MAX_NEIGHBOURS)
            .map(|((_, id), entry)| Peer { replica: id.clone(), entry })
            .collect();
        self.witnesses.shared.rings.send_if_modified(|rings| {
            let previous_peers = rings.insert(self.id, next_peers.clone());
            previous_peers != Some(next_peers)
        });
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        self.witnesses.shared.rings.send_modify(|rings| _ = rings.remove(&self.id));
    }
}

impl Witnesses {
    /// Records that another process has opened a connection to this one.
    pub fn on_connection(&self) {
        self.shared.last_connection_at.send_replace(Some(Instant::now()));
    }

    /// Adds a ring, which has no members yet.
    #[must_use]
    pub fn ring(&self) -> Ring {
        Ring { witnesses: self.clone(), id: seed::fresh() }
    }

    /// Returns whether any ring has another replica.
    pub(crate) fn has_peers(&self) -> bool {
        self.shared.has_peers()
    }

    /// Returns whether another process has ever connected to this one.
    pub(super) fn was_reached(&self) -> bool {
        self.shared.last_connection_at.borrow().is_some()
    }

    /// Waits until [`Self::was_reached`] is true.
    pub(super) async fn until_reached(&self) {
        let _ = self.shared.last_connection_at.subscribe().wait_for(Option::is_some).await;
    }
}

impl Shared {
    pub(crate) fn has_peers(&self) -> bool {
        self.rings.borrow().values().any(|ring| !ring.is_empty())
    }

    /// Returns the ids of a replica's entries in all rings. They change when the replica restarts.
    pub(crate) fn entries_of(&self, replica: &ReplicaId) -> BTreeSet<AttemptId> {
        let rings = self.rings.borrow();
        rings
            .values()
            .flatten()
            .filter(|peer| peer.replica == *replica)
            .filter_map(|peer| peer.entry)
            .collect()
    }

    /// Resolves when a ring has an entry of `replica` that is not among `known`.
    pub(crate) async fn until_restarted(&self, replica: &ReplicaId, known: &BTreeSet<AttemptId>) {
        let mut rings = self.rings.subscribe();
        while self.entries_of(replica).is_subset(known) {
            let _ = rings.changed().await;
        }
    }
}
