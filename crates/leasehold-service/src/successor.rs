//! How callers learn that another group has replaced their group of entities.
//!
//! A *group* is a set of shards under one name, and its *successor* is the group that has taken over its
//! entities (virtual actors). A *roster* is a list in the store whose entries expire.
//!
//! While the former group has replicas, they refuse calls with an error that names the successor. Once they
//! are gone, callers read the name from the roster `GROUP/successor`. Both are only advisory: the database
//! decides which group can commit. Other releases parse the error text and the roster entries, so neither
//! format may change.
//!
//! The roster `GROUP/rivals` names the groups that are to replace a group, whether or not they have taken
//! over its entities yet.
//!
//! This module also reports whether a group can serve: see [`fitness`] and [`members`], which read the roster
//! `GROUP/members`, and [`ring`] and [`health`] for reachability.

use crate::{Network, NetworkError, Reason};
use leasehold_core::{AttemptId, Candidacy, StoreError};
use leasehold_runtime::{
    LeaseName, Node, ReplicaId, RosterEntry, StoreHandle,
    extension::{Health, Ring},
    presence::Share,
    shards::Layout,
};
use std::time::Duration;

/// How long the entry of a replica that has crashed can still mislead callers. It is well within the default
/// timeout of a call.
const ENTRY_TTL: Duration = Duration::from_secs(15);

/// Returns the refusal that sends the callers of the group `former` to `successor`. Callers parse only its
/// beginning, and `remark` is appended verbatim.
#[must_use]
pub fn refusal(successor: &Layout, former: &LeaseName, remark: &str) -> Reason {
    let name = successor.name().as_str();
    let count = successor.count();
    Reason::Layout(format!("the group `{name}`, with {count} shards, has replaced `{former}`{remark}"))
}

/// Returns the successor that a [`refusal`] names.
#[must_use]
pub fn named_by(reason: &Reason) -> Option<Layout> {
    let Reason::Layout(text) = reason else { return None };
    let (group, _) = text.strip_prefix("the group `")?.split_once(" shards, has replaced `")?;
    let (name, count) = group.rsplit_once("`, with ")?;
    Layout::new(name, count.parse().ok()?).ok()
}

fn roster_name(group: &LeaseName, name: &str) -> LeaseName {
    LeaseName::from_stored(format!("{}/{name}", group.as_str())).expect("the name of a group leaves room")
}

/// Announces in the store that `successor` has replaced the group `former`, until the returned entry is
/// dropped.
pub async fn announce(node: &Node, former: &Layout, successor: &Layout) -> Result<RosterEntry, NetworkError> {
    announce_group(node, roster_name(former.name(), "successor"), successor).await
}

/// Tells the group `former` that `rival` is to replace it, until the entry is dropped.
pub async fn announce_rival(
    node: &Node,
    former: &Layout,
    rival: &Layout,
) -> Result<RosterEntry, NetworkError> {
    announce_group(node, roster_name(former.name(), "rivals"), rival).await
}

/// Adds `group` to the roster `name`. An entry has no field for a payload, so the group is written as
/// `COUNT NAME` in place of the replica id.
async fn announce_group(node: &Node, name: LeaseName, group: &Layout) -> Result<RosterEntry, NetworkError> {
    let text = ReplicaId::from_stored(format!("{} {}", group.count(), group.name().as_str()))?;
    let entry = Candidacy { name, replica: text, id: AttemptId::random(), priority: 0 };
    let ttl = ENTRY_TTL.max(node.store().capabilities().min_ttl);
    Ok(RosterEntry::announce(node, entry, ttl).await?)
}

/// Returns the successor that was announced last.
pub async fn read(store: &StoreHandle, group: &Layout) -> Result<Option<Layout>, StoreError> {
    Ok(read_groups(store, &roster_name(group.name(), "successor")).await?.pop())
}

/// Returns the groups that are to replace `group`, once for each of their replicas.
pub async fn rivals(store: &StoreHandle, group: &Layout) -> Result<Vec<Layout>, StoreError> {
    read_groups(store, &roster_name(group.name(), "rivals")).await
}

/// Reads the entries that [`announce_group`] has written, and skips those that cannot be parsed.
async fn read_groups(store: &StoreHandle, roster: &LeaseName) -> Result<Vec<Layout>, StoreError> {
    let parse = |entry: &Candidacy| {
        let (count, name) = entry.replica.as_str().split_once(' ')?;
        Layout::new(name, count.parse().ok()?).ok()
    };
    Ok(store.candidates(roster).await?.iter().filter_map(parse).collect())
}

/// How well the best member of a group can serve, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    /// The group has no member.
    Absent,
    /// No member takes shards.
    Draining,
    /// Every member that takes shards is unhealthy, and leads only because no healthy replica can.
    Unfit,
    /// At least one member is active, and takes its share of the shards.
    Fit,
}

/// Returns the best fitness that a member of the group reports. A crashed member is still counted until its
/// roster entry expires. That takes the ttl of the group's leases, or a minute if that is shorter.
pub async fn fitness(store: &StoreHandle, group: &Layout) -> Result<Fitness, StoreError> {
    let entries = store.candidates(&roster_name(group.name(), "members")).await?;
    let members = entries.iter().filter_map(Share::of).map(|share| match share {
        Share::Active(_) => Fitness::Fit,
        Share::Quarantined(_) => Fitness::Unfit,
        Share::Draining => Fitness::Draining,
    });
    Ok(members.max().unwrap_or(Fitness::Absent))
}

/// Returns the replicas of a group.
pub async fn members(store: &StoreHandle, group: &Layout) -> Result<Vec<ReplicaId>, StoreError> {
    let entries = store.candidates(&roster_name(group.name(), "members")).await?;
    Ok(entries.into_iter().filter(|entry| Share::of(entry).is_some()).map(|entry| entry.replica).collect())
}

/// Returns a handle through which this replica checks whether the replicas of other groups are reachable.
pub fn ring(network: &Network, node: &Node) -> Result<Ring, NetworkError> {
    Ok(network.serving_parts(node)?.server.witnesses.ring())
}

/// Returns the health state that tracks whether other replicas can reach this one.
pub fn health(network: &Network, node: &Node) -> Result<Health, NetworkError> {
    Ok(network.serving_parts(node)?.health)
}

/// Returns whether a group has replicas, whatever their [`fitness`].
pub async fn has_members(store: &StoreHandle, group: &Layout) -> Result<bool, StoreError> {
    Ok(fitness(store, group).await? != Fitness::Absent)
}

#[test]
fn the_refusal_keeps_the_text_of_earlier_releases() {
    let stable_text = "the group `b`, with 16 shards, has replaced `a` for the entities of the kind `k`";
    let successor = Layout::new("b", 16).unwrap();
    let reason = refusal(&successor, &LeaseName::new("a").unwrap(), " for the entities of the kind `k`");
    assert_eq!(reason, Reason::Layout(stable_text.into()));
    assert_eq!(named_by(&reason), Some(successor));

    let other = Reason::Layout("group a has 2 shards, but this caller expects 4 shards".into());
    assert_eq!(named_by(&other), None);
}
