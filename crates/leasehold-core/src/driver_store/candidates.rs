//! Implements [`Roster`]. Each candidate has its own entry, so that a thousand candidates do not contend for
//! one.
//!
//! The *roster* of a lease lists the replicas that want it. An entry expires unless its candidate announces
//! itself again.

use super::{ErasedStore, GroupListing};
use crate::{
    AttemptId, BoxFuture, Candidacy, LeaseName, ReplicaId, Roster, StoreError, Verb,
    driver::{Collection, Condition, DriverError, Entry, Key, Listed, Selection, Swap},
    listing::Rosters,
    roster::rank,
};
use serde::{Deserialize, Serialize};
use std::{collections::HashMap, time::Duration};

/// The stored part of a [`Candidacy`]. The lease name and the id are in the entry's key.
#[derive(Serialize, Deserialize)]
struct StoredCandidacy {
    replica: ReplicaId,
    priority: i32,
}

fn candidacy_key(candidacy: &Candidacy) -> Key {
    Key::new(Collection::Candidate, candidacy.name.as_str(), &candidacy.id.to_hex())
}

fn encode(candidacy: &Candidacy) -> String {
    let stored = StoredCandidacy { replica: candidacy.replica.clone(), priority: candidacy.priority };
    // Serializing a string and an integer cannot fail.
    serde_json::to_string(&stored).unwrap_or_default()
}

/// Returns the swap that adds a candidacy, or refreshes it for `ttl`.
pub(super) fn announce_swap(candidacy: &Candidacy, ttl: Duration) -> Swap {
    Swap::put(candidacy_key(candidacy), Condition::Always, encode(candidacy), Some(ttl))
}

/// Returns the swap that removes a candidacy.
pub(super) fn withdraw_swap(candidacy: &Candidacy) -> Swap {
    Swap::delete(candidacy_key(candidacy), Condition::Always)
}

/// Parses a candidacy. Returns `None` for an unreadable entry: a candidacy grants nothing, so skipping a
/// damaged one is safe.
fn parse_candidacy(key: Key, entry: &Entry) -> Option<Candidacy> {
    let StoredCandidacy { replica, priority } = serde_json::from_str(&entry.value).ok()?;
    Some(Candidacy {
        name: LeaseName::from_stored(key.group).ok()?,
        replica,
        id: AttemptId::from_hex(&key.item)?,
        priority,
    })
}

/// Groups entries by lease, each group sorted by [`rank`]. Unreadable entries are skipped.
fn group_by_lease(entries: Listed) -> HashMap<LeaseName, Vec<Candidacy>> {
    // The driver lists the entries in the order of their creation, so the index tells `rank` who came first.
    let mut ranked: Vec<_> =
        entries.into_iter().filter_map(|(key, entry)| parse_candidacy(key, &entry.ok()?)).zip(0..).collect();
    rank(&mut ranked);
    let mut rosters: HashMap<_, Vec<_>> = HashMap::new();
    for (candidacy, _) in ranked {
        rosters.entry(candidacy.name.clone()).or_default().push(candidacy);
    }
    rosters
}

impl ErasedStore {
    /// Sends an unconditional swap, which cannot conflict.
    async fn change_roster(&self, swap: Swap, verb: Verb, name: &LeaseName) -> Result<(), StoreError> {
        let result = self.shared.swap(swap).await;
        result.map(drop).map_err(|error| self.shared.error(error, verb, Some(name)))
    }

    /// Sends unconditional swaps together. `name` returns the lease of the swap with an index.
    async fn change_rosters<'a>(
        &self,
        swaps: &[Swap],
        verb: Verb,
        name: impl Fn(usize) -> &'a LeaseName,
    ) -> Result<(), StoreError> {
        let results = self.shared.driver.compare_and_swap(swaps).await;
        // If any swap may have succeeded, an error must not claim that nothing was changed.
        let may_have_changed =
            results.iter().any(|result| result.as_ref().err().is_none_or(DriverError::is_unknown));
        for (index, result) in results.into_iter().enumerate() {
            if let Err(error) = result {
                return Err(self.shared.error(error.with_unknown(may_have_changed), verb, Some(name(index))));
            }
        }
        Ok(())
    }
}

impl Roster for ErasedStore {
    fn announce<'a>(
        &'a self,
        candidacy: &'a Candidacy,
        ttl: Duration,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.change_roster(announce_swap(candidacy, ttl), Verb::Announce, &candidacy.name))
    }

    fn announce_all<'a>(
        &'a self,
        candidacies: &'a [(Candidacy, Duration)],
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let swaps: Vec<_> =
                candidacies.iter().map(|(candidacy, ttl)| announce_swap(candidacy, *ttl)).collect();
            self.change_rosters(&swaps, Verb::Announce, |index| &candidacies[index].0.name).await
        })
    }

    fn withdraw<'a>(&'a self, candidacy: &'a Candidacy) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.change_roster(withdraw_swap(candidacy), Verb::Withdraw, &candidacy.name))
    }

    fn withdraw_all<'a>(&'a self, candidacies: &'a [Candidacy]) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let swaps: Vec<_> = candidacies.iter().map(withdraw_swap).collect();
            self.change_rosters(&swaps, Verb::Withdraw, |index| &candidacies[index].name).await
        })
    }

    fn candidates<'a>(&'a self, name: &'a LeaseName) -> BoxFuture<'a, Result<Vec<Candidacy>, StoreError>> {
        Box::pin(async move {
            let selection = Selection::Group(name.as_str());
            let entries = self.shared.driver.list(Collection::Candidate, selection).await;
            let entries = entries.map_err(|error| self.shared.error(error, Verb::Candidates, Some(name)))?;
            Ok(group_by_lease(entries).remove(name).unwrap_or_default())
        })
    }

    fn rosters<'a>(&'a self, names: &'a [LeaseName]) -> BoxFuture<'a, Result<Rosters, StoreError>> {
        Box::pin(async move {
            let groups: Vec<_> = names.iter().map(LeaseName::as_str).collect();
            let listing = self.shared.list_groups(Collection::Candidate, &groups).await;
            let GroupListing { entries, is_complete } =
                listing.map_err(|error| self.shared.error(error, Verb::Candidates, None))?;
            Ok(Rosters { candidates: group_by_lease(entries), is_complete })
        })
    }
}
