//! `status` without names: the whole store, page by page.
//!
//! The store lists only leases. A group of shards or a semaphore consists of several leases, which are
//! recognised by their names. Plain leases are printed as they arrive, and groups and semaphores are
//! collected until the end. A *roster* is the store's list of the waiters for a lease, or of the members of a
//! group.

use super::{
    Report, Row,
    groups::Group,
    runs::Schedules,
    schedules, seats,
    semaphores::{self, place},
};
use crate::{
    exit::Exit,
    session::{Session, report_store_error},
    verbs::progress::Progress,
};
use leasehold::LeaseName;
use leasehold_core::{LeaseRecord, driver::PAGE, listing::Rosters};
use std::collections::BTreeMap;

/// Sorts the listed leases into plain leases, groups and semaphores.
struct Listing<'a> {
    session: &'a Session,
    report: &'a mut Report,
    rosters: Rosters,
    /// Leases that get a line of their own, and are not printed yet.
    unprinted: Vec<LeaseRecord>,
    groups: BTreeMap<String, GroupLeases>,
    /// Leases that are named like parts of a group. They are kept until the end, because the lease that marks
    /// the group may be on any page.
    unassigned: Vec<LeaseRecord>,
    /// The *places* of each semaphore: its leases, one for each permit.
    semaphores: BTreeMap<String, Vec<LeaseRecord>>,
}

/// A group, and the leases of its shards.
struct GroupLeases {
    group: Group,
    shards: Vec<LeaseRecord>,
}

/// Adds all leases and schedules of the store to `report`.
pub(super) async fn read(session: &Session, report: &mut Report) -> Result<(), Exit> {
    let mut listing = Listing {
        session,
        report,
        rosters: Rosters::default(),
        unprinted: Vec::new(),
        groups: BTreeMap::new(),
        unassigned: Vec::new(),
        semaphores: BTreeMap::new(),
    };

    // The store's timeout applies to each request, not to the listing as a whole.
    let mut pages = session.store.list_pages("");
    let progress = Progress::new();
    let mut lease_count = 0;
    while let Some(page) = progress.next(&mut pages, &format!("{lease_count} leases read")).await {
        for record in page.map_err(|error| report_store_error(&error))? {
            lease_count += 1;
            if let Some(record) = listing.report.ok_or_report(record) {
                listing.add(record);
            }
        }
        if listing.unprinted.len() >= PAGE {
            listing.print().await?;
        }
    }
    listing.finish().await?;

    let all = Schedules::read(&session.store, "").await.map_err(|error| report_store_error(&error))?;
    for error in all.errors {
        report.ok_or_report::<()>(Err(error));
    }
    report.schedules.extend(all.readable.iter().map(schedules::Row::of));
    Ok(())
}

impl Listing<'_> {
    /// Classifies a lease by its name. A name without a `/` cannot belong to a group or a semaphore.
    fn add(&mut self, record: LeaseRecord) {
        if !record.name.as_str().contains('/') {
            self.unprinted.push(record);
        } else if let Some(group) = Group::from_marker(&record) {
            self.groups.insert(group.name.clone(), GroupLeases { group, shards: Vec::new() });
        } else if Group::possible_owners(&record.name).next().is_some() {
            self.unassigned.push(record);
        } else {
            self.add_ungrouped(record);
        }
    }

    /// Adds a lease that is in no group. With `--json`, a semaphore's place also gets its own line, for
    /// programs that look at every lease.
    fn add_ungrouped(&mut self, record: LeaseRecord) {
        let Some((name, _)) = place(&record) else {
            self.unprinted.push(record);
            return;
        };
        if self.report.is_json {
            self.unprinted.push(record.clone());
        }
        self.semaphores.entry(name.to_owned()).or_default().push(record);
    }

    /// Replaces `self.rosters` with the rosters of `names`, unless it already has all rosters of the store.
    async fn read_rosters(&mut self, names: Vec<LeaseName>) -> Result<(), Exit> {
        if !self.rosters.is_complete && !names.is_empty() {
            self.rosters =
                self.session.store.rosters(&names).await.map_err(|error| report_store_error(&error))?;
        }
        Ok(())
    }

    /// Prints the leases in `unprinted`, sorted by name, with their waiters and sharers.
    async fn print(&mut self) -> Result<(), Exit> {
        let mut unprinted = std::mem::take(&mut self.unprinted);
        unprinted.sort_by(|a, b| a.name.cmp(&b.name));
        for page in unprinted.chunks(PAGE) {
            self.read_rosters(page.iter().map(|record| record.name.clone()).collect()).await?;
            let mut rows: Vec<_> =
                page.iter().map(|record| Row::of(record, self.rosters.of(&record.name))).collect();
            seats::read(&mut rows, &self.session.store).await.map_err(|error| report_store_error(&error))?;
            self.report.print(rows).await?;
        }
        Ok(())
    }

    /// Moves each lease of `unassigned` to its group, or treats it as ungrouped if there is no such group.
    fn assign_to_groups(&mut self) {
        for record in std::mem::take(&mut self.unassigned) {
            let owns = |name: &&str| {
                self.groups.get(*name).is_some_and(|GroupLeases { group, .. }| {
                    group.has(&record) || group.is_layout_lease(&record)
                })
            };
            let owner = Group::possible_owners(&record.name).find(owns);
            match owner.and_then(|name| self.groups.get_mut(name)) {
                Some(GroupLeases { group, shards }) if group.has(&record) => {
                    if self.report.is_json {
                        self.unprinted.push(record.clone());
                    }
                    shards.push(record);
                }
                // The group's internal layout lease is not shown.
                Some(_) => {}
                None => self.add_ungrouped(record),
            }
        }
    }

    /// Prints the remaining leases, and adds the groups and semaphores to the report.
    async fn finish(mut self) -> Result<(), Exit> {
        self.assign_to_groups();
        self.print().await?;

        let group_rosters = self.groups.values().map(|GroupLeases { group, .. }| group.roster.clone());
        let semaphore_rosters = self.semaphores.keys().filter_map(|name| semaphores::roster(name));
        self.read_rosters(group_rosters.chain(semaphore_rosters).collect()).await?;
        for GroupLeases { group, shards } in self.groups.values() {
            let roster = self.rosters.of(&group.roster);
            self.report.groups.push(group.read_row(shards, roster, &self.session.handle).await);
        }
        for (name, places) in &self.semaphores {
            let waiters = semaphores::roster(name).map(|roster| self.rosters.of(&roster));
            self.report.semaphores.push(semaphores::Row::of(name, places, waiters.unwrap_or_default()));
        }
        Ok(())
    }
}
