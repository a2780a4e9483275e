//! The output of `status`: leases as they are read, and everything else at the end.

use super::{Row, groups, json, schedules, semaphores, table};
use crate::{
    exit::Exit,
    say::{self, Unwritten},
    session::store_failed,
};
use leasehold::store::StoreError;

pub(super) struct Report {
    pub(super) is_json: bool,
    pub(super) groups: Vec<groups::Row>,
    pub(super) semaphores: Vec<semaphores::Row>,
    pub(super) schedules: Vec<schedules::Row>,
    table: table::Leases,
    exit: Exit,
}

impl Report {
    pub(super) fn new(is_json: bool) -> Self {
        let (groups, semaphores, schedules, table) = Default::default();
        Self { is_json, groups, semaphores, schedules, table, exit: Exit::Done }
    }

    /// One damaged record hides no other, but a script must not take the list for whole.
    pub(super) fn readable<T>(&mut self, read: Result<T, StoreError>) -> Option<T> {
        read.inspect_err(|error| self.exit = store_failed(error)).ok()
    }

    /// The error is the end of the program, also if the reader has merely seen enough.
    pub(super) fn print(&mut self, leases: &[Row]) -> Result<(), Exit> {
        let text = if self.is_json { json(leases) } else { self.table.more(leases) };
        say::out(&text).map_err(
            |unwritten| if unwritten == Unwritten::ReaderGone { self.exit } else { unwritten.exit() },
        )
    }

    pub(super) fn finish(self) -> Exit {
        let Self { is_json, groups, semaphores, schedules, table, exit } = self;
        if is_json {
            return say::answer(&(json(&schedules) + &json(&groups) + &json(&semaphores)), exit);
        }
        let mut tables = Vec::from_iter(table.has_begun().then(String::new));
        let others = [groups::text(&groups), semaphores::text(&semaphores), schedules::text(&schedules)];
        tables.extend(others.into_iter().filter(|table| !table.is_empty()));
        say::answer(&tables.join("\n"), exit)
    }
}
