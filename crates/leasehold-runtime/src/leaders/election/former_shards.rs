//! Keeps an election from working beside a group of shards or partitions of the same name.
//!
//! A group whose name has ever been a lease holds that lease, so the store excludes the two. This module covers
//! the other groups, among them those of earlier releases: the election does not ask for the lease while the
//! group works. It holds nothing meanwhile, and members that wait for the lease do not count as working. So the
//! two never wait for each other.

use crate::{client::handle::StoreHandle, node::presence::Share};
use futures_util::future::try_join;
use leasehold_core::{Candidacy, LeaseName, StoreError, StoreErrorKind, Verb};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The shortest time between two looks at the group.
const MIN_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The shortest time for which a new election waits for the roster of a group that usually does not exist.
const MIN_ROSTER_TIMEOUT: Duration = Duration::from_secs(1);

/// What the group of an election's name does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Group {
    /// There is none, or it has no shards and takes none.
    Idle,
    /// It holds the lease of its name, so the election can wait in line.
    HoldsLease,
    /// It works without that lease.
    Works,
}

/// Returns once the election may campaign for `name`. Calls `on_wait` if it has to wait.
pub(super) async fn wait_for_group(store: StoreHandle, name: LeaseName, on_wait: impl FnOnce()) {
    // A name that leaves no room for the suffix is too long for a group.
    let Ok(members) = LeaseName::new(format!("{name}/members")) else { return };
    let wake_up = store.capabilities().wake_up;
    let mut roster = match timeout(MIN_ROSTER_TIMEOUT.max(wake_up), store.candidates(&members)).await {
        Ok(Ok(roster)) if roster.iter().any(|entry| Share::of(entry).is_some()) => roster,
        Ok(Ok(_)) => return,
        // A roster that fails must not stop an election, so the shards' leases decide. If they fail too, a group
        // is missed, and gives way when it sees the lease held.
        _ => match timeout(store.limit(Verb::Candidates), has_held_shards(&store, &name)).await {
            Ok(Ok(true)) => Vec::new(),
            _ => return,
        },
    };
    let mut group = read_group(&store, &name, &roster).await.unwrap_or(Group::Works);
    if group != Group::Idle {
        tracing::warn!(
            target: "leasehold::election::former_shards",
            lease = %name,
            "the election waits until the group of shards with its name has stopped; \
             if both are to work, rename one of them"
        );
    }
    if group == Group::Works {
        on_wait();
    }
    while group == Group::Works {
        sleep(MIN_POLL_INTERVAL.max(wake_up)).await;
        roster = store.candidates(&members).await.unwrap_or(roster);
        group = read_group(&store, &name, &roster).await.unwrap_or(Group::Works);
    }
}

async fn read_group(
    store: &StoreHandle,
    name: &LeaseName,
    roster: &[Candidacy],
) -> Result<Group, StoreError> {
    if let Some(claim) = store.inspect(name).await?.claim() {
        return Ok(if claim.replica.is_shared() { Group::HoldsLease } else { Group::Idle });
    }
    // Without a layout, the roster has the candidates for an ordinary lease that is named like it.
    let has_takers = roster.iter().filter_map(Share::of).any(|share| share != Share::Draining);
    if has_takers && !store.list(&format!("{name}/layout/")).await?.is_empty() {
        return Ok(Group::Works);
    }
    // Members may still have shards while they leave, and after their entries in the roster have expired.
    Ok(if has_held_shards(store, name).await? { Group::Works } else { Group::Idle })
}

async fn has_held_shards(store: &StoreHandle, name: &LeaseName) -> Result<bool, StoreError> {
    let [shards, partitions] = ["shard", "partition"].map(|kind| format!("{name}/{kind}/"));
    let (shards, partitions) = match try_join(store.list(&shards), store.list(&partitions)).await {
        // An election needs no right to list, and would otherwise wait for ever.
        Err(error) if *error.kind() == StoreErrorKind::Denied => return Ok(false),
        result => result?,
    };
    Ok(shards.iter().chain(&partitions).flatten().any(|record| record.claim().is_some()))
}
