//! Keeps an election from working beside a group of shards or partitions of the same name.
//!
//! A group whose name has ever been a lease holds that lease, so the store excludes the two. This module covers
//! the other groups, among them those of earlier releases: the election does not ask for the lease while the
//! group works. It holds nothing meanwhile, and members that wait for the lease do not count as working. So the
//! two never wait for each other.

use crate::{client::handle::StoreHandle, presence::Share};
use leasehold_core::{Candidacy, LeaseName, StoreError};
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
    // A roster that fails must not stop an election. A group that was missed gives way when it sees the lease
    // held.
    let Ok(Ok(roster)) = timeout(MIN_ROSTER_TIMEOUT.max(wake_up), store.candidates(&members)).await else {
        return;
    };
    let mut group = read_group(&store, &name, &roster).await.unwrap_or(Group::Works);
    if group != Group::Idle {
        tracing::warn!(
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
        if let Ok(roster) = store.candidates(&members).await {
            group = read_group(&store, &name, &roster).await.unwrap_or(Group::Works);
        }
    }
}

/// Sends no request if `roster` has no members.
async fn read_group(
    store: &StoreHandle,
    name: &LeaseName,
    roster: &[Candidacy],
) -> Result<Group, StoreError> {
    let shares: Vec<_> = roster.iter().filter_map(Share::of).collect();
    if shares.is_empty() {
        return Ok(Group::Idle);
    }
    if let Some(claim) = store.inspect(name).await?.claim() {
        return Ok(if claim.replica.is_shared() { Group::HoldsLease } else { Group::Idle });
    }
    if shares.iter().any(|share| *share != Share::Draining) {
        return Ok(Group::Works);
    }
    // Members that are leaving may still have shards.
    for kind in ["shard", "partition"] {
        let records = store.list(&format!("{name}/{kind}/")).await?;
        if records.iter().flatten().any(|record| record.claim().is_some()) {
            return Ok(Group::Works);
        }
    }
    Ok(Group::Idle)
}
