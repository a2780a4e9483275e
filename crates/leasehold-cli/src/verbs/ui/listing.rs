//! Reads a bounded number of leases and groups, as the rows of `status --json`.
//!
//! The overview must load quickly for a store of any size, so only the first pages of the store are read. A
//! *group* is a set of leases, its shards, and is shown as a *grid* with a cell for each. If the store has
//! more pages, the names of further groups come from a search in the background.

use super::{Console, group_search::Progress, html, sources::Problem};
use crate::verbs::status::{
    Row,
    failure::Failure,
    groups::{self, Group},
    named, seats,
};
use futures_util::StreamExt;
use leasehold::{
    SharedStore, StoreHandle,
    shards::MAX_SHARDS,
    store::{LeaseRecord, LeaseState, StoreError, StoreErrorKind, driver::PAGE},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The maximum number of leases listed on a web page.
pub(super) const MAX_LEASES: usize = 200;
/// Paging through the store stops once this many leases have been read.
const MAX_READ: usize = 5 * PAGE;
/// The maximum number of grids. No further grid is added once [`MAX_SHARDS`] shards are shown.
const MAX_GRIDS: usize = 12;

type RecordResult = Result<LeaseRecord, StoreError>;

/// The leases and groups that the overview shows.
pub(super) struct Listing {
    /// The leases, ordered by [`Urgency`] and then by name.
    pub(super) leases: Vec<Row>,
    /// How many leases outside of groups were read.
    pub(super) count: usize,
    /// Whether the store has no further leases.
    pub(super) is_complete: bool,
    pub(super) grids: Vec<Grid>,
    /// The groups that have no grid. Those with vacant shards come first.
    pub(super) other_groups: Vec<String>,
    /// The progress of the search for groups, if this listing has not reached the end of the store.
    pub(super) search: Option<Progress>,
    /// Why records could not be read.
    pub(super) damaged: Vec<String>,
}

/// A group with its shards, in their order.
pub(super) struct Grid {
    pub(super) row: groups::Row,
    pub(super) shards: Vec<Shard>,
    /// How many shards beyond [`MAX_SHARDS`] are not shown. Held shards are left out before vacant ones.
    pub(super) left_out: usize,
    /// Why the records of shards could not be read.
    pub(super) damaged: Vec<String>,
}

/// One cell of a grid.
pub(super) struct Shard {
    pub(super) label: String,
    /// The shard's lease, or `None` if it was never held or is damaged.
    pub(super) lease: Option<Row>,
    pub(super) is_damaged: bool,
    /// Whether its last term has failed, and the next one has not lasted yet.
    pub(super) is_failing: bool,
    pub(super) load: Option<groups::Load>,
}

/// Why a lease is of interest. The most urgent reason comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    /// Its last term ended abnormally, for example by a crash or expiry, and it has been vacant since.
    Abandoned,
    /// It is in use, and its last term has just failed.
    Failing,
    /// It is held, or reserved for a successor.
    InUse,
    /// It is vacant after a failure. This is not urgent, because many locks end so.
    Failed,
    /// It is vacant for any other reason.
    Released,
}

impl Urgency {
    fn of(record: &LeaseRecord) -> Self {
        if record.state != LeaseState::Vacant {
            if Failure::recent(record).is_some() { Self::Failing } else { Self::InUse }
        } else if html::tone(record.predecessor.end_reason().as_str()) == "bad" {
            Self::Abandoned
        } else if Failure::of(record).is_some() {
            Self::Failed
        } else {
            Self::Released
        }
    }
}

impl Listing {
    /// Reads the leases and groups whose names begin with `prefix`. If there are too many to read, this may
    /// start the background search for groups.
    pub(super) async fn read(
        console: &Arc<Console>,
        store: SharedStore,
        prefix: &str,
    ) -> Result<Self, Problem> {
        let FirstLeases { results, is_complete } = first_leases(&store, prefix).await?;
        let groups = results.iter().flatten().filter_map(Group::from_marker);
        let groups_by_name: BTreeMap<_, _> = groups.map(|group| (group.name.clone(), group)).collect();
        let mut names = BTreeSet::from_iter(groups_by_name.keys().cloned());
        let search = if is_complete {
            None
        } else {
            let (more_names, progress) = console.group_search.find(console, &store, prefix);
            names.extend(more_names);
            Some(progress)
        };

        let with_vacancy = groups_with_vacancy(&groups_by_name, &results);
        let mut names = Vec::from_iter(names);
        names.sort_by_key(|name| !with_vacancy.contains(name.as_str()));

        // Groups with vacant shards are sorted first, so they get their grids before the limits are reached.
        let mut grids = Vec::new();
        let mut other_groups = Vec::new();
        let mut shard_count = 0;
        for name in names {
            if grids.len() >= MAX_GRIDS || shard_count >= MAX_SHARDS as usize {
                other_groups.push(name);
                continue;
            }
            let grid = match groups_by_name.get(&name) {
                // The listing has all shards of this group, so they need not be read again.
                Some(group) if is_complete && group.prefix.starts_with(prefix) => {
                    Some(Grid::from_records(&store, group, &results).await?)
                }
                _ => Grid::read(&store, &name).await?,
            };
            shard_count += grid.as_ref().map_or(0, |grid| grid.shards.len());
            grids.extend(grid);
        }
        // Sort by name, so that a grid does not jump around on the page as its vacancies come and go.
        grids.sort_by(|a, b| a.row.group.cmp(&b.row.group));

        let mut records = ungrouped_by_urgency(&results, &groups_by_name, prefix);
        let count = records.len();
        records.truncate(MAX_LEASES);
        let lease_names = Vec::from_iter(records.iter().map(|record| record.name.clone()));
        let rosters =
            if lease_names.is_empty() { Default::default() } else { store.rosters(&lease_names).await? };
        let mut leases: Vec<_> =
            records.iter().map(|record| Row::of(record, rosters.of(&record.name))).collect();
        seats::read(&mut leases, &store).await?;
        let damaged =
            results.iter().filter_map(|result| result.as_ref().err()).map(ToString::to_string).collect();
        Ok(Self { leases, count, is_complete, grids, other_groups, search, damaged })
    }
}

/// Returns the leases that are not shown as part of a group, the most urgent first.
fn ungrouped_by_urgency<'a>(
    results: &'a [RecordResult],
    groups: &BTreeMap<String, Group>,
    prefix: &str,
) -> Vec<&'a LeaseRecord> {
    let mut records =
        Vec::from_iter(results.iter().flatten().filter(|record| !is_in_group(record, groups, prefix)));
    records.sort_by_key(|&record| (Urgency::of(record), &record.name));
    records
}

/// Returns whether `record` is an internal lease of a group, or a shard of a group that matches `prefix`.
fn is_in_group(record: &LeaseRecord, groups: &BTreeMap<String, Group>, prefix: &str) -> bool {
    if Group::from_marker(record).is_some() {
        return true;
    }
    let mut owners = Group::possible_owners(&record.name).filter_map(|name| groups.get(name));
    owners.any(|group| group.is_layout_lease(record) || (group.has(record) && group.name.starts_with(prefix)))
}

/// Returns the groups that have a vacant or failing shard. A shard that is not in `results` counts as vacant.
fn groups_with_vacancy<'a>(
    groups: &'a BTreeMap<String, Group>,
    results: &[RecordResult],
) -> BTreeSet<&'a str> {
    let mut records_by_group = BTreeMap::<&str, Vec<LeaseRecord>>::new();
    for record in results.iter().flatten() {
        for owner in Group::possible_owners(&record.name) {
            records_by_group.entry(owner).or_default().push(record.clone());
        }
    }
    let has_vacancy = |group: &&Group| {
        let records = records_by_group.get(group.name.as_str()).map(Vec::as_slice).unwrap_or_default();
        let row = group.row(records, &[]);
        !row.vacant.is_empty() || !row.failing.is_empty()
    };
    groups.values().filter(has_vacancy).map(|group| group.name.as_str()).collect()
}

/// The beginning of the store's listing.
struct FirstLeases {
    results: Vec<RecordResult>,
    /// Whether the listing has reached its end.
    is_complete: bool,
}

/// Reads pages until it has a page's worth of leases outside of groups, or [`MAX_READ`] leases in all.
async fn first_leases(store: &SharedStore, prefix: &str) -> Result<FirstLeases, StoreError> {
    let mut pages = store.list_pages(prefix);
    let mut results = Vec::new();
    let mut ungrouped = 0;
    while results.len() < MAX_READ && ungrouped < PAGE {
        let Some(page) = pages.next().await.transpose()? else {
            return Ok(FirstLeases { results, is_complete: true });
        };
        let is_ungrouped = |record: &&LeaseRecord| Group::possible_owners(&record.name).next().is_none();
        ungrouped += page.iter().flatten().filter(is_ungrouped).count();
        results.extend(page);
    }
    Ok(FirstLeases { results, is_complete: false })
}

impl Grid {
    /// Reads the grid of the group `name`. Returns `None` if there is no such group.
    pub(super) async fn read(store: &SharedStore, name: &str) -> Result<Option<Self>, Problem> {
        match named::read_group(name, store).await? {
            Some((group, results)) => Ok(Some(Self::from_records(store, &group, &results).await?)),
            None => Ok(None),
        }
    }

    /// Builds the grid, and reads the group's members from the store. `results` has all leases of the group,
    /// and may have others.
    async fn from_records(
        store: &SharedStore,
        group: &Group,
        results: &[RecordResult],
    ) -> Result<Self, Problem> {
        let mut damaged = Vec::new();
        let mut unreadable = BTreeSet::new();
        for error in results.iter().filter_map(|result| result.as_ref().err()) {
            // A damaged record is shown as such. Any other error fails the whole grid, because shards that
            // were not read would look vacant.
            if !matches!(error.kind(), StoreErrorKind::Corrupt { .. } | StoreErrorKind::NewerFormat { .. }) {
                return Err(error.clone().into());
            }
            if let Some(shard) =
                error.lease().and_then(|name| group.shard(&LeaseRecord::unknown(name.clone())))
            {
                unreadable.insert(shard);
                damaged.push(error.to_string());
            }
        }

        let records = Vec::from_iter(results.iter().flatten().filter(|record| group.has(record)).cloned());
        let roster = store.candidates(&group.roster).await?;
        let mut row = group.read_row(&records, &roster, &StoreHandle::new(store.clone())).await;
        row.vacant.retain(|shard| !unreadable.contains(shard));

        let leases: BTreeMap<_, _> =
            records.iter().filter_map(|record| Some((group.shard(record)?, record))).collect();
        let held_shards = row.replicas.iter().flat_map(|member| &member.shards);
        let mut by_priority = unreadable.iter().chain(&row.vacant).chain(held_shards);
        let visible_shards = BTreeSet::from_iter(by_priority.by_ref().take(MAX_SHARDS as usize));
        let left_out = by_priority.count();
        let shards = visible_shards.into_iter().map(|shard| Shard {
            label: shard.to_string(),
            lease: leases.get(shard).map(|record| Row::of(record, &[])),
            load: row.load_of(shard),
            is_damaged: unreadable.contains(shard),
            is_failing: leases.get(shard).is_some_and(|record| Failure::recent(record).is_some()),
        });
        Ok(Self { shards: shards.collect(), left_out, row, damaged })
    }
}
