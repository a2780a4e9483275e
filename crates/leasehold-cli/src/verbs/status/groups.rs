//! Groups of shards: what each replica leads, and what is vacant.
//!
//! A *group* is a set of leases, its shards, which the member replicas spread among themselves. The store has
//! no record of a group as such, so it is reconstructed from three things: a *marker* lease `GROUP/layout/…`,
//! whose name gives the number of shards; the leases of the shards; and the *roster*, the list of members. A
//! member that keeps failing is in *quarantine*, and gets almost no shards. Shards that have names instead of
//! numbers are called *partitions*.

use super::{
    failure::Failure,
    table::{self, none},
};
use crate::escape;
use futures_util::future::join_all;
use leasehold::{
    LeaseName, ReplicaId, StoreHandle, WorkEnd,
    extension::{PublishedLoads, Suspects},
    presence::{QuarantineCause, Share},
    shards::Layout,
};
use leasehold_core::{AttemptId, Candidacy, LeaseRecord, LeaseState, internal::name::masked};
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

/// The maximum number of shards listed in a table line, and of paused or failing shards listed for a group.
const MAX_LISTED_SHARDS: usize = 16;
/// The message for a member that lacks `balance_by_load` while others have it.
pub(crate) const LACKS_SETTING: &str = "lacks balance-by-load, so the group balances by count";

/// A group, known by the lease that marks its layout.
pub(crate) struct Group {
    pub(crate) name: String,
    /// The number of shards, or `None` for named partitions.
    pub(crate) count: Option<u32>,
    /// The name under which the store keeps the group's roster.
    pub(crate) roster: LeaseName,
    /// The common prefix of its shards' lease names.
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
    /// The vacant shards that are paused because their holders have died.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) paused: Vec<PausedShard>,
    /// The shards whose last term has failed, unless the next one has lasted. The most failures come first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) failing: Vec<FailingShard>,
    /// The replicas that have lost shards which are still vacant.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) abandoned: Vec<AbandonedShards>,
    /// The published loads, if some member balances by load.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) loads: Option<BTreeMap<Shard, Load>>,
}

/// A shard whose worker has failed. It may be vacant, or in its next term.
#[derive(Debug, Serialize)]
pub(crate) struct FailingShard {
    pub(crate) shard: Shard,
    /// The replica on which it failed last.
    replica: String,
    #[serde(flatten)]
    pub(crate) failure: Failure,
}

/// The vacant shards that one replica has lost in the same way.
#[derive(Debug, Serialize)]
pub(crate) struct AbandonedShards {
    pub(crate) replica: String,
    /// `expired`, `crashed` or `forced`.
    pub(crate) fate: &'static str,
    pub(crate) shards: Vec<Shard>,
}

/// A shard that is left vacant for a while, because several holders in a row have died.
#[derive(Debug, Serialize)]
pub(crate) struct PausedShard {
    pub(crate) shard: Shard,
    crashes: u32,
    /// The total duration of the pause, including the part that has elapsed.
    pause_ms: u64,
}

impl PausedShard {
    /// Returns the length and the cause of the pause, worded to follow "is paused".
    pub(crate) fn explanation(&self) -> String {
        let length = humantime::format_duration(Duration::from_millis(self.pause_ms));
        format!("for {length} in all, because {} holders in a row have died", self.crashes)
    }
}

/// A replica that is in the group's roster, or holds one of its shards.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Member {
    /// The id of its entry in the roster.
    #[serde(skip)]
    entry: Option<AttemptId>,
    pub(crate) replica: String,
    /// `active`, `draining`, `quarantined`, `joining` until another replica has reached it, or `absent` for a
    /// holder that is not in the roster.
    pub(crate) state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) weight: Option<u16>,
    pub(crate) shards: Vec<Shard>,
    /// Why it is in quarantine, if it has published a cause. An active member has a cause while its
    /// quarantine is suspended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cause: Option<String>,
    /// Whether this member balances by load. `None` if no member does, or if this one is not in the roster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) balance_by_load: Option<bool>,
    /// The sum over those of its shards that have a load.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) load: Option<Load>,
}

/// A load, rounded to the three significant digits that the store keeps.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Load(f64);

impl Load {
    fn new(load: f64) -> Self {
        Self(format!("{load:.2e}").parse().unwrap_or(load))
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fits_without_exponent = self.0 == 0.0 || (1e-4..1e12).contains(&self.0);
        if fits_without_exponent { self.0.fmt(f) } else { write!(f, "{:e}", self.0) }
    }
}

/// Identifies a shard within its group: by number, or by name if it is a partition.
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
    /// Returns the group whose layout `record` marks, if it is a lease `GROUP/layout/…`.
    pub(crate) fn from_marker(record: &LeaseRecord) -> Option<Self> {
        // A group revokes a marker by releasing it as failed.
        if record.predecessor.work() == WorkEnd::Failed {
            return None;
        }
        let (name, layout) = record.name.as_str().rsplit_once("/layout/")?;
        let count = if layout == "named" {
            None
        } else {
            let count = layout.strip_suffix("-sha256")?.parse().ok()?;
            Some(Layout::new(name, count).ok()?.count())
        };
        let kind = if count.is_some() { "shard" } else { "partition" };
        let roster = LeaseName::from_stored(format!("{name}/members")).ok()?;
        Some(Self { name: name.to_owned(), count, roster, prefix: format!("{name}/{kind}/") })
    }

    /// Returns the names of the groups that a lease could be a part of.
    pub(crate) fn possible_owners(lease: &LeaseName) -> impl Iterator<Item = &str> {
        lease.as_str().match_indices('/').filter_map(|(at, _)| {
            let (group, part) = lease.as_str().split_at(at);
            (part == "/layout" || part.starts_with("/shard/") || part.starts_with("/partition/"))
                .then_some(group)
        })
    }

    /// Returns whether `record` is the group's internal lease `GROUP/layout`.
    pub(crate) fn is_layout_lease(&self, record: &LeaseRecord) -> bool {
        record.name.as_str().strip_suffix("/layout") == Some(&self.name)
    }

    /// Returns whether `record` is the lease of one of this group's shards.
    pub(crate) fn has(&self, record: &LeaseRecord) -> bool {
        self.shard(record).is_some()
    }

    /// Returns the shard whose lease `record` is, if it belongs to this group.
    pub(crate) fn shard(&self, record: &LeaseRecord) -> Option<Shard> {
        let key = record.name.as_str().strip_prefix(&self.prefix)?;
        match self.count {
            Some(count) => key.parse().ok().filter(|index| *index < count).map(Shard::Index),
            None => Some(Shard::Name(masked(key).into())),
        }
    }

    /// Builds the row from the leases of the shards and the roster, without reading from the store.
    pub(crate) fn row(&self, records: &[LeaseRecord], roster: &[Candidacy]) -> Row {
        let mut replicas = members_by_replica(roster);

        let mut holders: BTreeMap<_, _> =
            (0..self.count.unwrap_or(0)).map(|index| (Shard::Index(index), None)).collect();
        for record in records {
            // The store has no list of the current partitions. A partition whose lease was released without a
            // failure was probably removed, so do not show it as vacant.
            let is_retired = record.state == LeaseState::Vacant
                && record.predecessor.has_stopped()
                && record.predecessor.work() != WorkEnd::Failed;
            if !is_retired && let Some(shard) = self.shard(record) {
                holders.insert(shard, record.claim());
            }
        }

        let mut vacant = Vec::new();
        for (shard, claim) in holders {
            match claim {
                Some(claim) => replicas
                    .entry(claim.replica.clone())
                    .or_insert_with(|| Member { state: "absent", ..Member::default() })
                    .shards
                    .push(shard),
                None => vacant.push(shard),
            }
        }

        let replicas =
            replicas.into_iter().map(|(replica, member)| Member { replica: replica.to_string(), ..member });
        Row {
            group: masked(&self.name).into(),
            count: self.count,
            replicas: replicas.collect(),
            vacant,
            paused: Vec::new(),
            failing: self.failing_shards(records),
            abandoned: self.abandoned_shards(records),
            loads: None,
        }
    }

    fn failing_shards(&self, records: &[LeaseRecord]) -> Vec<FailingShard> {
        let mut failing = Vec::new();
        for record in records {
            if let Some(failure) = Failure::recent(record)
                && let Some(shard) = self.shard(record)
            {
                failing.push(FailingShard { shard, replica: failure.replica.clone(), failure });
            }
        }
        failing
            .sort_by(|a, b| b.failure.failures.cmp(&a.failure.failures).then_with(|| a.shard.cmp(&b.shard)));
        failing
    }

    fn abandoned_shards(&self, records: &[LeaseRecord]) -> Vec<AbandonedShards> {
        let mut shards_by_end = BTreeMap::<_, BTreeSet<_>>::new();
        for record in records {
            if record.state == LeaseState::Vacant
                && record.predecessor.was_lost()
                && let Some(ended) = record.predecessor.ended()
                && let Some(shard) = self.shard(record)
            {
                let fate = record.predecessor.end_reason().as_str();
                shards_by_end.entry((ended.replica.to_string(), fate)).or_default().insert(shard);
            }
        }
        let abandoned = shards_by_end.into_iter().map(|((replica, fate), shards)| AbandonedShards {
            replica,
            fate,
            shards: Vec::from_iter(shards),
        });
        abandoned.collect()
    }

    /// Builds the row, and adds quarantine causes, pauses and loads from the store. These are optional,
    /// so read errors are ignored.
    pub(crate) async fn read_row(
        &self,
        records: &[LeaseRecord],
        roster: &[Candidacy],
        store: &StoreHandle,
    ) -> Row {
        let mut row = self.row(records, roster);
        row.read_causes(store).await;

        if !row.vacant.is_empty()
            && let Ok(name) = LeaseName::from_stored(self.name.as_str())
            && let Ok(suspects) = Suspects::read(store, &name).await
        {
            row.paused = self.paused_shards(records, &suspects);
        }

        if !roster.is_empty()
            && let Ok(name) = LeaseName::from_stored(self.name.as_str())
            && let Ok(published) = PublishedLoads::read(store, &name).await
            && roster.iter().any(|entry| published.has_setting(entry.id))
        {
            self.add_loads(&mut row, records, &published);
        }
        row
    }

    /// Returns the shards that are paused after crashes. Those with the most crashes come first.
    fn paused_shards(&self, records: &[LeaseRecord], suspects: &Suspects) -> Vec<PausedShard> {
        let mut paused = Vec::new();
        for record in records {
            if let Some(pause) = suspects.pause_of(record)
                && let Some(shard) = self.shard(record)
            {
                paused.push(PausedShard {
                    shard,
                    crashes: pause.crashes,
                    pause_ms: pause.length.as_secs() * 1000,
                });
            }
        }
        paused.sort_by(|a, b| b.crashes.cmp(&a.crashes).then_with(|| a.shard.cmp(&b.shard)));
        paused
    }

    /// Fills in the load of each shard and of each member.
    fn add_loads(&self, row: &mut Row, records: &[LeaseRecord], published: &PublishedLoads) {
        let load =
            |record: &LeaseRecord| Some((self.shard(record)?, Load::new(published.load_of(&record.name)?)));
        let loads = records.iter().filter_map(load).collect();
        for member in &mut row.replicas {
            member.balance_by_load = member.entry.map(|entry| published.has_setting(entry));
            member.load = total_load(&loads, &member.shards);
        }
        row.loads = Some(loads);
    }
}

/// Returns the members in a roster, without their shards.
fn members_by_replica(roster: &[Candidacy]) -> BTreeMap<ReplicaId, Member> {
    let mut replicas = BTreeMap::new();
    for entry in roster {
        // The roster also has entries that are not members.
        let (state, weight) = match Share::of(entry) {
            Some(Share::Active(weight)) => ("active", weight),
            Some(Share::Draining) => ("draining", 0),
            Some(Share::Quarantined(weight)) => ("quarantined", weight),
            None => continue,
        };
        replicas.entry(entry.replica.clone()).or_insert_with(|| Member {
            entry: Some(entry.id),
            state,
            weight: Some(weight),
            ..Member::default()
        });
    }

    replicas
}

/// Returns the sum of the shards' loads, or `None` if none has a load.
fn total_load(loads: &BTreeMap<Shard, Load>, shards: &[Shard]) -> Option<Load> {
    shards.iter().filter_map(|shard| Some(loads.get(shard)?.0)).reduce(|sum, load| sum + load).map(Load::new)
}

impl Row {
    /// Sets `cause` of the active and the quarantined members, and finds the joining ones, with concurrent
    /// reads. A failed read leaves its member unchanged.
    async fn read_causes(&mut self, store: &StoreHandle) {
        let members =
            self.replicas.iter_mut().filter(|member| matches!(member.state, "active" | "quarantined"));
        let mut reads = Vec::new();
        for member in members {
            let Some(entry) = member.entry else { continue };
            reads.push(async move {
                if let Ok(cause) = QuarantineCause::read(store, entry).await {
                    // A joining member is the only kind that is in quarantine without publishing a cause.
                    if member.state == "quarantined" && cause.is_none() {
                        member.state = "joining";
                    }
                    member.cause = cause.map(|cause| masked(&cause).into());
                }
            });
        }
        join_all(reads).await;
    }

    pub(crate) fn load_of(&self, shard: &Shard) -> Option<Load> {
        self.loads.as_ref()?.get(shard).copied()
    }

    /// Returns the table line of `member`, or that of the vacant shards for `None`.
    fn cells(&self, member: Option<&Member>) -> [String; 7] {
        let shards = member.map_or(&self.vacant, |member| &member.shards);
        let load = self.loads.as_ref().and_then(|loads| total_load(loads, shards));
        let label = |shard: &Shard| match self.load_of(shard) {
            Some(load) => format!("{shard} ({load})"),
            None => shard.to_string(),
        };
        let mut labels: Vec<_> = shards.iter().take(MAX_LISTED_SHARDS).map(label).collect();
        if shards.len() > MAX_LISTED_SHARDS {
            labels.push(format!("… ({} more; --json lists all)", shards.len() - MAX_LISTED_SHARDS));
        }
        [
            self.group.clone(),
            member.map_or_else(none, |member| member.replica.clone()),
            member.map_or("vacant", |member| member.state).to_owned(),
            member.and_then(|member| member.weight).map_or_else(none, |weight| weight.to_string()),
            self.count
                .map_or_else(|| shards.len().to_string(), |count| format!("{} of {count}", shards.len())),
            load.map_or_else(none, |load| load.to_string()),
            if labels.is_empty() { none() } else { labels.join(", ") },
        ]
    }
}

/// Renders a line for each replica and one for the vacant shards, followed by the problems of shards and
/// members. Empty if there are no groups.
pub(super) fn text(rows: &[Row]) -> String {
    let mut lines = Vec::new();
    for row in rows {
        lines.extend(row.replicas.iter().map(|member| row.cells(Some(member))));
        if !row.vacant.is_empty() || row.replicas.is_empty() {
            lines.push(row.cells(None));
        }
    }
    let headings = ["GROUP", "REPLICA", "STATE", "WEIGHT", "COUNT", "LOAD", "SHARDS"];
    let mut text = if rows.iter().any(|row| row.loads.is_some()) {
        table::render(headings, lines.into_iter())
    } else {
        table::render(without_load(headings), lines.into_iter().map(without_load))
    };

    for problem in rows.iter().flat_map(problems) {
        text += &escape::line(&problem);
        text.push('\n');
    }
    text
}

/// Returns a sentence for each of the first [`MAX_LISTED_SHARDS`] failing, lost and paused shards, and for
/// each problem of a member.
fn problems(row: &Row) -> Vec<String> {
    let Row { group, replicas, paused, failing, abandoned, .. } = row;
    let mut lines = Vec::new();
    for FailingShard { shard, failure, .. } in failing.iter().take(MAX_LISTED_SHARDS) {
        let details = failure.details() + &failure.outlook();
        lines.push(format!("a recent term of shard {shard} of {group} has failed{details}"));
    }
    if failing.len() > MAX_LISTED_SHARDS {
        let omitted = failing.len() - MAX_LISTED_SHARDS;
        lines.push(format!("{omitted} more shards of {group} have failed; --json lists all"));
    }

    for AbandonedShards { replica, fate, shards } in abandoned.iter().take(MAX_LISTED_SHARDS) {
        let count = shards.len();
        lines.push(format!("replica {replica} of {group} has lost {count} of the vacant shards: {fate}"));
    }
    if abandoned.len() > MAX_LISTED_SHARDS {
        lines.push(format!("more replicas of {group} have lost shards; --json lists all"));
    }

    for pause in paused.iter().take(MAX_LISTED_SHARDS) {
        lines.push(format!(
            "shard {} of {group} is paused {}; see `leasehold resume`",
            pause.shard,
            pause.explanation()
        ));
    }
    if paused.len() > MAX_LISTED_SHARDS {
        let omitted = paused.len() - MAX_LISTED_SHARDS;
        lines.push(format!("{omitted} more shards of {group} are paused; --json lists all"));
    }

    for Member { replica, state, cause, balance_by_load, .. } in replicas {
        if let Some(cause) = cause {
            let verdict = if *state == "active" { "is active, but" } else { "is quarantined:" };
            lines.push(format!("replica {replica} of {group} {verdict} {cause}"));
        }
        if *balance_by_load == Some(false) {
            lines.push(format!("replica {replica} of {group} {LACKS_SETTING}"));
        }
    }
    lines
}

/// Removes the LOAD column.
fn without_load<T>([group, replica, state, weight, count, _, shards]: [T; 7]) -> [T; 6] {
    [group, replica, state, weight, count, shards]
}
