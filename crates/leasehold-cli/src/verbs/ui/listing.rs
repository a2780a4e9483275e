//! Reads a bounded number of leases and groups, as the rows of `status --json`.
//!
//! The overview must load quickly for a store of any size, so only the first pages of the store are read. A
//! *group* is a set of leases, its shards, and is shown as a *grid* with a cell for each. If the store has
//! more pages, the names of further groups and leases come from a search in the background.

use super::{
    Console,
    search::{Findings, Progress},
    sources::Problem,
    urgency::{self, Rank, Urgency},
};
use crate::verbs::status::{
    Row,
    failure::Failure,
    groups::{self, Group},
    named, seats, semaphores,
};
use futures_util::StreamExt;
use leasehold::{LeaseName, SharedStore, StoreHandle, shards::MAX_SHARDS};
use leasehold_core::{LeaseRecord, StoreError, StoreErrorKind, driver::PAGE};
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
    /// The leases, ordered by their [`Rank`].
    pub(super) leases: Vec<(Urgency, Row)>,
    /// How many leases outside of groups were read.
    pub(super) count: usize,
    pub(super) grids: Vec<Grid>,
    /// The groups that have no grid. Those with failing or vacant shards come first.
    pub(super) other_groups: Vec<String>,
    /// The progress of the search, if this listing has not reached the end of the store.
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

impl Listing {
    /// Reads the leases and groups whose names begin with `prefix`. If there are too many to read, this may
    /// start the search in the background.
    pub(super) async fn read(
        console: &Arc<Console>,
        store: SharedStore,
        prefix: &str,
    ) -> Result<Self, Problem> {
        let FirstLeases { mut results, is_complete } = first_leases(&store, prefix).await?;
        let groups = results.iter().flatten().filter_map(Group::from_marker);
        let groups_by_name: BTreeMap<_, _> = groups.map(|group| (group.name.clone(), group)).collect();
        let mut group_urgencies = urgency::of_groups(&groups_by_name, results.iter().flatten());
        let mut search = None;
        if !is_complete {
            let (findings, progress) = console.search.findings(console, &store);
            for (name, found) in findings.groups.iter().filter(|(name, _)| name.starts_with(prefix)) {
                let urgency = group_urgencies.entry(name.clone()).or_insert(*found);
                *urgency = (*found).min(*urgency);
            }
            results.extend(read_found_leases(&store, &findings, prefix, &results).await?);
            search = Some(progress);
        }

        // The most urgent groups get their grids before the limits are reached.
        let mut names = Vec::from_iter(group_urgencies.keys().cloned());
        names.sort_by_key(|name| group_urgencies[name]);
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

        let ungrouped =
            results.iter().flatten().filter(|record| !urgency::is_in_group(record, &groups_by_name, prefix));
        let records_by_rank = BTreeMap::from_iter(ungrouped.map(|record| (Rank::of(record), record)));
        let ranks = urgency::select(records_by_rank.keys().collect(), MAX_LEASES);
        let records = Vec::from_iter(ranks.iter().map(|rank| records_by_rank[*rank]));
        let rows = read_rows(&store, &records).await?;
        let leases = ranks.iter().map(|rank| rank.urgency).zip(rows).collect();
        let damaged =
            results.iter().filter_map(|result| result.as_ref().err()).map(ToString::to_string).collect();
        Ok(Self { leases, count: records_by_rank.len(), grids, other_groups, search, damaged })
    }
}

/// Reads the most urgent leases that the search has found, except for those in `known`.
async fn read_found_leases(
    store: &SharedStore,
    findings: &Findings,
    prefix: &str,
    known: &[RecordResult],
) -> Result<Vec<RecordResult>, StoreError> {
    let known = BTreeSet::from_iter(known.iter().filter_map(|result| match result {
        Ok(record) => Some(&record.name),
        Err(error) => error.lease(),
    }));
    let is_wanted = |rank: &&Rank| rank.name.as_str().starts_with(prefix) && !known.contains(&rank.name);
    let ranks = urgency::select(findings.leases.iter().filter(is_wanted).collect(), MAX_LEASES);
    let names = Vec::from_iter(ranks.iter().map(|rank| rank.name.clone()));
    let mut results = Vec::new();
    if names.is_empty() {
        return Ok(results);
    }
    for result in store.inspect_all(&names).await {
        match result {
            // The name was removed after the search.
            Ok(record) if record.counter.is_none() => {}
            Err(error) if !is_damage(&error) => return Err(error),
            result => results.push(result),
        }
    }
    Ok(results)
}

/// Returns whether the store has answered, with a record that cannot be read.
const fn is_damage(error: &StoreError) -> bool {
    matches!(error.kind(), StoreErrorKind::Corrupt { .. } | StoreErrorKind::NewerFormat { .. })
}

/// Builds the rows of leases, with their waiters and sharers.
pub(super) async fn read_rows(store: &SharedStore, records: &[&LeaseRecord]) -> Result<Vec<Row>, StoreError> {
    let names = BTreeSet::from_iter(records.iter().flat_map(|record| rosters_of(record)));
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let rosters = store.rosters(&Vec::from_iter(names)).await?;
    let mut rows = Vec::new();
    for record in records {
        let waiters = Vec::from_iter(rosters_of(record).iter().flat_map(|name| rosters.of(name)).cloned());
        rows.push(Row::of(record, &waiters));
    }
    seats::read(&mut rows, store).await?;
    Ok(rows)
}

/// Returns the names under which the waiters for a lease are queued. The places of a semaphore share a queue.
fn rosters_of(record: &LeaseRecord) -> Vec<LeaseName> {
    let mut names = vec![record.name.clone()];
    names.extend(semaphores::place(record).and_then(|(semaphore, _)| semaphores::roster(semaphore)));
    names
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
            if !is_damage(error) {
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
