//! Removes leases that have long been unused, and the entries of *retired* names, which the caller promises
//! never to use again. Retired names that are still in use are spared.
//!
//! A run has three phases:
//!
//! - It goes through the leases, page by page.
//! - For retired names, it goes through the *marks*, the highest fencing tokens that resources have accepted.
//!   A mark whose lease is gone is removed with its *gate*, the resource's write lock. The store's own entries
//!   are among the marks, and stay.
//! - Unless it is a dry run, it sweeps away expired candidates, messages and gates.
//!
//! Where pruning by age is possible, tokens follow the store's clock, and so can be compared with a time. In
//! the key of a lease or a mark, `group` is the name of the lease.

use super::{Shared, cache::Snapshot};
use crate::{
    LeaseName, StoreErrorKind, Verb,
    driver::{Collection, Condition, DriverError, Key, Listed, OWN_GROUP, Pages, Swap, Swapped},
    lease::Owner,
    listing::{PruneOptions, Pruned},
};
use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

/// How many entries one call of the driver removes.
const REMOVAL_BATCH: usize = 256;
/// The cutoff of a run without a minimum age: every entry is older than this.
const NO_CUTOFF: u64 = u64::MAX;

/// The state of one pruning run.
struct Pruning<'a> {
    shared: &'a Shared,
    /// The prefix of the retired names.
    retired_prefix: Option<&'a str>,
    /// Entries that were used since this time, in milliseconds of the store's clock, are kept.
    cutoff: u64,
    leases: stream::Fuse<Pages<'a>>,
    marks: Pages<'a>,
    /// The names that have candidates. This is kept across pages only if the listing was complete.
    names_with_candidates: Option<HashSet<Arc<str>>>,
    /// The names with a schedule, loaded on first use.
    scheduled_names: Option<HashSet<Arc<str>>>,
    is_dry_run: bool,
    /// The leases that a dry run would have removed by now.
    would_remove: HashSet<Arc<str>>,
    /// An error that interrupted a step. It is returned after that step's partial result.
    failure: Option<DriverError>,
}

/// Prunes one page of entries for each item of the stream.
pub(super) fn pages<'a>(
    shared: &'a Shared,
    options: &'a PruneOptions,
) -> BoxStream<'a, Result<Pruned, DriverError>> {
    let retired_prefix = options.retired.as_ref().map(LeaseName::as_str);
    let cutoff = match (options.unused_for, retired_prefix) {
        (Some(unused_for), _) => cutoff_for_age(shared, unused_for),
        (None, Some(_)) => Ok(NO_CUTOFF),
        (None, None) => Err("name an age, or a prefix of retired names"),
    };

    // Invalid options become the `failure` that the first step returns, so the cutoff is then unused.
    let pruning = Pruning {
        shared,
        retired_prefix,
        cutoff: cutoff.unwrap_or(0),
        leases: shared.driver.pages(Collection::Lease, retired_prefix.unwrap_or("")).fuse(),
        marks: retired_prefix.map_or_else(
            || stream::empty().boxed(),
            |prefix| shared.driver.pages(Collection::FenceMark, prefix),
        ),
        names_with_candidates: None,
        scheduled_names: None,
        is_dry_run: options.dry_run,
        would_remove: HashSet::new(),
        failure: cutoff.err().map(|why| StoreErrorKind::Config(why.into()).into()),
    };
    stream::try_unfold(pruning, Pruning::step).boxed()
}

/// Returns the store's current time minus `age` and the maximum clock skew, in milliseconds since 1970. The
/// error says why this store cannot prune by age.
fn cutoff_for_age(shared: &Shared, age: Duration) -> Result<u64, &'static str> {
    let now = shared.clock_floor().ok_or(
        "this store has no clock of its own, and keeps no time of use: a removed lease could return with a \
         lower fence token. Remove names that are never used again with `prune --retired PREFIX`, without an age",
    )?;
    // Add the skew, so that no token is issued twice: the next token of a removed lease comes from the clock
    // alone, and another process's estimate of that clock may lag behind this one's.
    let age = age.saturating_add(shared.driver.max_skew());
    Ok(now.get().saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)))
}

impl Pruning<'_> {
    /// Prunes the next page. Returns `None` when the run is complete.
    async fn step(mut self) -> Result<Option<(Pruned, Self)>, DriverError> {
        if let Some(error) = self.failure.take() {
            return Err(error);
        }

        let mut report = Pruned::default();
        // Remove leases before their marks. In the other order, a stale token would be accepted in between.
        if let Some(page) = self.leases.try_next().await? {
            report.examined = page.len();
            self.failure = Box::pin(self.remove_leases(page, &mut report)).await.err();
        } else if let Some(mut page) = self.marks.try_next().await? {
            // These are no numbers, so they would be reported as damaged. Without the floor, tokens go back.
            page.retain(|(key, _)| &*key.group != OWN_GROUP);
            report.examined = page.len();
            self.failure = Box::pin(self.remove_marks(page, &mut report)).await.err();
        } else if self.is_dry_run {
            return Ok(None);
        } else {
            return Box::pin(self.sweep()).await.map(|()| None);
        }
        Ok(Some((report, self)))
    }

    /// Removes the leases of one page that are unused or retired.
    async fn remove_leases(&mut self, mut page: Listed, report: &mut Pruned) -> Result<(), DriverError> {
        page.sort_by(|(a, _), (b, _)| a.cmp(b));
        let mut removals = Vec::new();
        let mut semaphores = HashMap::new();
        for (key, entry) in page {
            // An entry whose key is not a valid lease name is not a lease.
            let Ok(name) = LeaseName::from_stored(key.group.clone()) else { continue };
            let snapshot = entry.and_then(|entry| self.shared.parse_lease(&key, Some(&entry)));
            let Some(snapshot) = self.skip_unreadable(snapshot, report)? else { continue };
            let is_retired = self.retired_prefix.is_some()
                && snapshot.lease.settled(snapshot.liveness).owner == Owner::Nobody
                && snapshot.lease.fence.is_none_or(|fence| fence.get() < self.cutoff);
            if is_retired || snapshot.lease.is_unused_since(snapshot.liveness, self.cutoff) {
                removals.push(Swap::delete(key.clone(), snapshot.condition()));
                if snapshot.lease.places() > 0 {
                    semaphores.insert(key.group, (name, snapshot));
                }
            }
        }

        let vacant_count = removals.len();
        self.spare_names_in_use(&mut removals).await?;
        report.in_use = vacant_count - removals.len();

        let driver = &self.shared.driver;
        for chunk in removals.chunks(REMOVAL_BATCH) {
            let mut batch = chunk.to_vec();
            if self.cutoff != NO_CUTOFF {
                // A token shows only when a term began, so also ask the driver when each lease was last used.
                let keys: Vec<_> = batch.iter().map(|swap| swap.key.clone()).collect();
                let mut last_uses = driver.used_until(&keys).await?.into_iter();
                // `retain` visits the swaps in order, so each is paired with the time for its key.
                batch.retain(|_| last_uses.next().flatten().is_none_or(|used_at| used_at < self.cutoff));
            }
            self.spare_held_semaphores(&mut batch, &mut semaphores).await?;
            self.remove(batch, report).await?;
        }
        Ok(())
    }

    /// Drops the removals of the `semaphores` that have a holder. A lock of such a name would no longer see it.
    async fn spare_held_semaphores(
        &mut self,
        removals: &mut Vec<Swap>,
        semaphores: &mut HashMap<Arc<str>, (LeaseName, Snapshot)>,
    ) -> Result<(), DriverError> {
        let mut leases = Vec::new();
        removals.retain(|swap| semaphores.remove(&swap.key.group).map(|lease| leases.push(lease)).is_none());
        if self.is_dry_run {
            for (name, snapshot) in leases {
                if !self.shared.has_held_place(&name, snapshot.lease.places()).await? {
                    removals.push(Swap::delete(Key::lease(&name), snapshot.condition()));
                }
            }
        } else {
            removals.extend(self.shared.removals_of_semaphores(leases).await?);
        }
        removals.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(())
    }

    /// Removes the marks and gates of leases that no longer exist.
    async fn remove_marks(&mut self, page: Listed, report: &mut Pruned) -> Result<(), DriverError> {
        let mut removals = Vec::new();
        for (key, entry) in page {
            let mark = entry.and_then(|entry| Ok((self.shared.accepted_fence(Some(&entry), &key)?, entry)));
            if let Some((Some(fence), entry)) = self.skip_unreadable(mark, report)?
                && fence.get() < self.cutoff
            {
                let live = entry.liveness.is_live();
                removals.push(Swap::delete(key, Condition::Unchanged { version: entry.version, live }));
            }
        }
        self.spare_names_in_use(&mut removals).await?;

        for marks in removals.chunks(REMOVAL_BATCH) {
            self.remove_orphaned_marks(marks, report).await?;
        }
        Ok(())
    }

    /// Applies each deletion in `marks` if the mark's lease is gone and its gate has no holder.
    async fn remove_orphaned_marks(
        &mut self,
        marks: &[Swap],
        report: &mut Pruned,
    ) -> Result<(), DriverError> {
        let gate_key = |mark: &Swap| Key { collection: Collection::Gate, ..mark.key.clone() };
        let keys: Vec<_> = marks
            .iter()
            .flat_map(|mark| [Key::new(Collection::Lease, &mark.key.group, ""), gate_key(mark)])
            .collect();
        let entries = self.shared.driver.get(&keys).await;

        let mut removals = Vec::new();
        for (mark, lease_and_gate) in marks.iter().zip(entries.chunks(2)) {
            let would_be_gone = self.would_remove.contains(&mark.key.group);
            match lease_and_gate {
                [Ok(lease), Ok(None)] if lease.is_none() || would_be_gone => {
                    removals.extend([Swap::delete(gate_key(mark), Condition::Always), mark.clone()]);
                }
                [Err(error), _] | [_, Err(error)] if !error.is_unreadable() => return Err(error.clone()),
                // Keep the mark if its lease exists, its gate is held, or either is unreadable.
                _ => {}
            }
        }
        self.remove(removals, report).await
    }

    /// When pruning retired names, drops the removals of those that have a candidate, a schedule or a running
    /// shard group. They will be used again, whatever the caller has promised.
    async fn spare_names_in_use(&mut self, removals: &mut Vec<Swap>) -> Result<(), DriverError> {
        let Some(prefix) = self.retired_prefix else { return Ok(()) };
        if removals.is_empty() {
            return Ok(());
        }

        let names = |entries: Listed| entries.into_iter().map(|(key, _)| key.group).collect::<HashSet<_>>();
        if self.scheduled_names.is_none() {
            self.scheduled_names = Some(names(self.shared.list_all(Collection::Schedule, prefix).await?));
        }

        let mut is_complete = true;
        if self.names_with_candidates.is_none() {
            let parent_rosters: HashSet<_> =
                removals.iter().filter_map(|swap| parent_roster(&swap.key.group)).collect();
            let groups: Vec<_> = removals
                .iter()
                .map(|swap| &*swap.key.group)
                .chain(parent_rosters.iter().map(String::as_str))
                .collect();
            let listing = self.shared.list_groups(Collection::Candidate, &groups).await?;
            self.names_with_candidates = Some(names(listing.entries));
            is_complete = listing.is_complete;
        }

        removals.retain(|swap| !self.is_in_use(&swap.key.group));

        // A partial listing covers only this page, so the next page must list its own candidates.
        if !is_complete {
            self.names_with_candidates = None;
        }
        Ok(())
    }

    /// Returns whether a lease, or the shard group or semaphore that it is a part of, is known to have
    /// candidates or a schedule.
    fn is_in_use(&self, lease: &str) -> bool {
        let is_listed = |name: &str| {
            self.names_with_candidates.iter().chain(&self.scheduled_names).any(|names| names.contains(name))
        };
        is_listed(lease) || parent_roster(lease).is_some_and(|roster| is_listed(&roster))
    }

    /// Sends the removals, and adds those that succeed to `report`, even if others fail. A dry run only
    /// reports them.
    async fn remove(&mut self, removals: Vec<Swap>, report: &mut Pruned) -> Result<(), DriverError> {
        if self.is_dry_run {
            self.simulate_removal(removals, report);
            return Ok(());
        }

        let driver = &self.shared.driver;
        let answers = if removals.is_empty() { Vec::new() } else { driver.compare_and_swap(&removals).await };
        let mut result = Ok(());
        for (Swap { key, .. }, answer) in removals.into_iter().zip(answers) {
            match answer {
                Ok(Swapped::Done(_) | Swapped::Unconfirmed(..)) if key.collection == Collection::Lease => {
                    report.leases.extend(LeaseName::from_stored(key.group));
                }
                Ok(Swapped::Done(_)) if key.collection == Collection::FenceMark => report.marks += 1,
                // Gates are not counted, and an entry that was written in the meantime stays.
                Ok(_) => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// Adds the removals to `report` as if all had succeeded.
    fn simulate_removal(&mut self, removals: Vec<Swap>, report: &mut Pruned) {
        for Swap { key, .. } in removals {
            match key.collection {
                Collection::Lease => {
                    self.would_remove.insert(key.group.clone());
                    report.leases.extend(LeaseName::from_stored(key.group));
                }
                Collection::FenceMark => report.marks += 1,
                _ => {}
            }
        }
    }

    /// Records an unreadable entry in `report` for an operator to check, and returns `None` for it. Any other
    /// failure ends the pruning.
    fn skip_unreadable<T>(
        &self,
        read: Result<T, DriverError>,
        report: &mut Pruned,
    ) -> Result<Option<T>, DriverError> {
        match read {
            Err(error) if error.is_unreadable() || matches!(error.kind(), StoreErrorKind::NotLaidOut(_)) => {
                report.unreadable.push(self.shared.error(error, Verb::Prune, None));
                Ok(None)
            }
            read => read.map(Some),
        }
    }

    /// Removes expired candidates, messages and gates, and purges the driver's remaining data for retired
    /// names. The listings run only for their side effect: a driver removes the expired entries that it
    /// finds, if the server has not done so.
    async fn sweep(self) -> Result<(), DriverError> {
        for collection in [Collection::Candidate, Collection::Message, Collection::Gate] {
            self.shared.list_groups(collection, &[]).await?;
        }
        let Some(prefix) = self.retired_prefix else { return Ok(()) };
        self.shared.driver.purge(prefix, self.cutoff).await
    }
}

/// If `lease` is a part of a shard group or a semaphore, returns the name of the *roster* that lists its
/// members or waiters. For example, `jobs/shard/3` gives `jobs/members`, and `pool/place/0` gives
/// `pool/waiters`.
///
/// A group's `layout` leases are included: without them, a running group would admit replicas with another
/// number of shards. Named partitions are excluded, because single ones are retired while their group runs.
fn parent_roster(lease: &str) -> Option<String> {
    let (parent, last) = lease.rsplit_once('/')?;
    match parent.rsplit_once('/') {
        _ if last == "layout" => Some(format!("{parent}/members")),
        Some((group, "layout" | "shard")) => Some(format!("{group}/members")),
        Some((semaphore, "place")) => Some(format!("{semaphore}/waiters")),
        _ => None,
    }
}
