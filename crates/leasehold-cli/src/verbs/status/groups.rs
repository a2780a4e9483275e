//! Groups of shards: what each replica leads, and what is vacant.

use super::table::{self, none};
use crate::escape;
use futures_util::future::join_all;
use leasehold::{
    LeaseName, StoreHandle, WorkEnd,
    presence::{QuarantineCause, Share},
    shards::Layout,
    store::{Candidacy, LeaseRecord, LeaseState, name::masked},
};
use serde::Serialize;
use std::{collections::BTreeMap, fmt};

/// How many shards a line of the table names.
const MAX_NAMED_SHARDS: usize = 16;

/// A group, known by the lease that marks its layout.
pub(crate) struct Group {
    pub(crate) name: String,
    /// `None` for named partitions.
    pub(super) count: Option<u32>,
    pub(crate) roster: LeaseName,
    /// What the names of its shards' leases begin with.
    pub(crate) prefix: String,
}

/// One group as `--json` shows it.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    pub(crate) group: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u32>,
    pub(crate) replicas: Vec<Member>,
    pub(crate) vacant: Vec<Shard>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Member {
    pub(crate) replica: String,
    /// `active`, `draining`, `quarantined`, or `absent` for a holder that is not in the roster.
    pub(crate) state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) weight: Option<u16>,
    pub(crate) shards: Vec<Shard>,
    /// Why it is in quarantine, if it says so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cause: Option<String>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(untagged)]
pub(crate) enum Shard {
    Index(u32),
    Name(String),
}

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Index(index) => index.fmt(f),
            Self::Name(name) if name.is_empty() || name.contains([',', ' ', '"']) => write!(f, "{name:?}"),
            Self::Name(name) => name.fmt(f),
        }
    }
}

impl Group {
    pub(crate) fn marked_by(record: &LeaseRecord) -> Option<Self> {
        // A group has revoked this marker.
        if record.predecessor.work() == WorkEnd::Failed {
            return None;
        }
        let (name, layout) = record.name.as_str().rsplit_once("/layout/")?;
        let (count, kind) = match layout {
            "named" => (None, "partition"),
            _ => (
                Some(Layout::new(name, layout.strip_suffix("-sha256")?.parse().ok()?).ok()?.count()),
                "shard",
            ),
        };
        let roster = LeaseName::from_stored(format!("{name}/members")).ok()?;
        Some(Self { name: name.to_owned(), count, roster, prefix: format!("{name}/{kind}/") })
    }

    /// The names of the groups that a lease could be a part of.
    pub(crate) fn possible_owners(lease: &LeaseName) -> impl Iterator<Item = &str> {
        lease.as_str().match_indices('/').filter_map(|(at, _)| {
            let (group, part) = lease.as_str().split_at(at);
            (part == "/layout" || part.starts_with("/shard/") || part.starts_with("/partition/"))
                .then_some(group)
        })
    }

    /// Whether a lease only keeps the group's layout.
    pub(crate) fn is_kept_by(&self, record: &LeaseRecord) -> bool {
        record.name.as_str().strip_suffix("/layout") == Some(&self.name)
    }

    pub(crate) fn has(&self, record: &LeaseRecord) -> bool {
        self.shard(record).is_some()
    }

    pub(crate) fn shard(&self, record: &LeaseRecord) -> Option<Shard> {
        let key = record.name.as_str().strip_prefix(&self.prefix)?;
        match self.count {
            Some(count) => key.parse().ok().filter(|index| *index < count).map(Shard::Index),
            None => Some(Shard::Name(masked(key).into())),
        }
    }

    pub(crate) fn row(&self, records: &[LeaseRecord], members: &[Candidacy]) -> Row {
        let mut replicas = BTreeMap::new();
        for entry in members {
            // Other entries are no members.
            let (state, weight) = match Share::of(entry) {
                Some(Share::Active(weight)) => ("active", weight),
                Some(Share::Draining) => ("draining", 0),
                Some(Share::Quarantined(weight)) => ("quarantined", weight),
                None => continue,
            };
            replicas.entry(entry.replica.clone()).or_insert((state, Some(weight), Vec::new()));
        }
        let mut holders: BTreeMap<_, _> =
            (0..self.count.unwrap_or(0)).map(|at| (Shard::Index(at), None)).collect();
        for record in records {
            // The store does not know the names of partitions. One that was released, and did not fail, was probably removed.
            let is_retired = record.state == LeaseState::Vacant
                && record.predecessor.has_stopped()
                && record.predecessor.work() != WorkEnd::Failed;
            holders.extend(self.shard(record).filter(|_| !is_retired).map(|shard| (shard, record.claim())));
        }
        let mut vacant = Vec::new();
        for (shard, claim) in holders {
            match claim {
                Some(claim) => replicas
                    .entry(claim.replica.clone())
                    .or_insert(("absent", None, Vec::new()))
                    .2
                    .push(shard),
                None => vacant.push(shard),
            }
        }
        let replicas = replicas.into_iter().map(|(replica, (state, weight, shards))| Member {
            replica: replica.to_string(),
            state,
            weight,
            shards,
            cause: None,
        });
        Row { group: masked(&self.name).into(), count: self.count, replicas: replicas.collect(), vacant }
    }
}

impl Row {
    /// Adds the causes of quarantines. One that cannot be read is left out, because the row is true without it.
    pub(crate) async fn with_causes(mut self, roster: &[Candidacy], store: &StoreHandle) -> Self {
        let mut reads = Vec::new();
        for member in self.replicas.iter_mut().filter(|member| member.state == "quarantined") {
            let is_its_entry = |entry: &&Candidacy| {
                matches!(Share::of(entry), Some(Share::Quarantined(_)))
                    && entry.replica.to_string() == member.replica
            };
            let Some(entry) = roster.iter().find(is_its_entry) else { continue };
            reads.push(async move {
                let cause = QuarantineCause::read(store, entry.id).await.ok().flatten();
                member.cause = cause.map(|cause| masked(&cause).into());
            });
        }
        join_all(reads).await;
        self
    }

    fn cells(&self, member: Option<&Member>) -> [String; 6] {
        let shards = member.map_or(&self.vacant, |member| &member.shards);
        let mut named: Vec<_> = shards.iter().take(MAX_NAMED_SHARDS).map(Shard::to_string).collect();
        if shards.len() > MAX_NAMED_SHARDS {
            named.push(format!("… ({} more; --json lists all)", shards.len() - MAX_NAMED_SHARDS));
        }
        [
            self.group.clone(),
            member.map_or_else(none, |member| member.replica.clone()),
            member.map_or("vacant", |member| member.state).to_owned(),
            member.and_then(|member| member.weight).map_or_else(none, |weight| weight.to_string()),
            self.count
                .map_or_else(|| shards.len().to_string(), |count| format!("{} of {count}", shards.len())),
            if named.is_empty() { none() } else { named.join(", ") },
        ]
    }
}

/// One line a replica, one for the vacant shards, and below them the causes of quarantines; nothing at all for no groups.
pub(super) fn text(rows: &[Row]) -> String {
    let mut lines = Vec::new();
    for row in rows {
        lines.extend(row.replicas.iter().map(|member| row.cells(Some(member))));
        lines.extend((!row.vacant.is_empty() || row.replicas.is_empty()).then(|| row.cells(None)));
    }
    let mut text =
        table::render(["GROUP", "REPLICA", "STATE", "WEIGHT", "COUNT", "SHARDS"], lines.into_iter());
    for Row { group, replicas, .. } in rows {
        for Member { replica, cause, .. } in replicas {
            let line =
                |cause| escape::line(&format!("replica {replica} of {group} is quarantined: {cause}")) + "\n";
            text.extend(cause.as_ref().map(line));
        }
    }
    text
}
