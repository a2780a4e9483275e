//! Reads the leases that were asked for, and finds the groups and semaphores among them.

use super::{
    groups::{self, Group},
    semaphores::{self, place},
};
use crate::{
    cli::List,
    exit::Exit,
    session::{Session, store_failed},
};
use leasehold::store::{LeaseRecord, StoreError};
use std::collections::BTreeSet;

pub(super) struct Found {
    /// The leases that get a line of their own.
    pub(super) leases: Vec<LeaseRecord>,
    pub(super) groups: Vec<groups::Row>,
    pub(super) semaphores: Vec<semaphores::Row>,
    pub(super) exit: Exit,
}

impl Found {
    pub(super) async fn read(list: &List, session: &Session) -> Result<Self, Exit> {
        let mut found =
            Self { leases: Vec::new(), groups: Vec::new(), semaphores: Vec::new(), exit: Exit::Done };
        if list.names.is_empty() {
            found.read_all(list.json, session).await?;
        }
        for name in &list.names {
            let record = session.ask(async { Ok(session.store.inspect(name).await) }).await?;
            let is_composite = found.read_below(name.as_str(), session).await?;
            let record = found.readable(record).filter(|record| !is_composite || record.counter.is_some());
            found.leases.extend(record);
        }
        Ok(found)
    }

    /// `with_parts` keeps the lines of shards and places, for programs that look at every lease.
    async fn read_all(&mut self, with_parts: bool, session: &Session) -> Result<(), Exit> {
        let mut records = self.list("", session).await?;
        for group in records.iter().filter_map(Group::marked_by).collect::<Vec<_>>() {
            self.groups.push(group.row(&records, session).await?);
            records.retain(|record| !group.is_kept_by(record) && (with_parts || !group.has(record)));
        }
        for name in records.iter().filter_map(place).map(|(name, _)| name).collect::<BTreeSet<_>>() {
            self.semaphores.push(semaphores::Row::of(name, &records, session).await?);
        }
        records.retain(|record| with_parts || place(record).is_none());
        self.leases = records;
        Ok(())
    }

    /// Returns whether there is a group or a semaphore of this name.
    async fn read_below(&mut self, name: &str, session: &Session) -> Result<bool, Exit> {
        let markers = self.list(&format!("{name}/layout/"), session).await?;
        let group = markers.iter().filter_map(Group::marked_by).find(|group| group.name == name);
        if let Some(group) = &group {
            let shards = self.list(&group.prefix, session).await?;
            self.groups.push(group.row(&shards, session).await?);
        }
        let places = self.list(&format!("{name}/place/"), session).await?;
        let is_semaphore = places.iter().filter_map(place).any(|(of, _)| of == name);
        if is_semaphore {
            self.semaphores.push(semaphores::Row::of(name, &places, session).await?);
        }
        Ok(group.is_some() || is_semaphore)
    }

    async fn list(&mut self, prefix: &str, session: &Session) -> Result<Vec<LeaseRecord>, Exit> {
        let records = session.ask(session.store.list(prefix)).await?;
        Ok(records.into_iter().filter_map(|record| self.readable(record)).collect())
    }

    /// One damaged record hides no other, but a script must not take the list for whole.
    fn readable(&mut self, record: Result<LeaseRecord, StoreError>) -> Option<LeaseRecord> {
        record.inspect_err(|error| self.exit = store_failed(error)).ok()
    }
}
