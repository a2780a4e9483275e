//! The arguments and results of `read_batch` and `read_due_messages`.

use super::{Postgres, get, index, messages};
use crate::database::{
    Fault, Read, Record, State, Table,
    history::Head,
    messages::{PAGE_BYTES, PAGE_ROWS, Rows},
};
use bytes::Bytes;
use std::time::Duration;
use tokio_postgres::{Row, types::ToSql};

/// The columns of the pages among the reads.
#[derive(Default)]
struct Pages<'a> {
    positions: Vec<i64>,
    slots: Vec<i64>,
    /// For each page, how many tasks can start.
    totals: Vec<i64>,
    /// For each type of each page: the position, the type, and how many can start.
    tasks: (Vec<i64>, Vec<&'a str>, Vec<i64>),
    running: Vec<i64>,
}

impl<'a> Pages<'a> {
    fn of(reads: &'a [Read]) -> Self {
        let mut pages = Self::default();
        for (position, read) in (1..).zip(reads) {
            let Table::Page(page) = &read.of else { continue };
            pages.positions.push(position);
            pages.slots.push(page.slot.into());
            pages.totals.push(page.tasks.iter().map(|(_, most)| i64::from(*most)).sum());
            pages.tasks.extend(page.tasks.iter().map(|(task, most)| (position, &**task, i64::from(*most))));
            pages.running.extend_from_slice(&page.running);
        }
        pages
    }
}

impl Postgres {
    pub(super) async fn read_rows(&self, reads: Vec<Read>) -> Result<Vec<Option<Record>>, Fault> {
        let columns = reads.iter().map(|read| {
            let (table, id) = match &read.of {
                Table::State => ("s", ""),
                Table::Receipt(id) | Table::MarkedReceipt(id) => ("r", &**id),
                Table::Alarm => ("a", ""),
                Table::History => ("h", ""),
                Table::Owner => ("o", ""),
                Table::Page(_) => ("p", ""),
            };
            (table, &*read.kind, &*read.key, id, i64::try_from(read.allowance).unwrap_or(i64::MAX))
        });
        let (tables, kinds, keys, ids, allowances): (Vec<_>, Vec<_>, Vec<_>, Vec<_>, Vec<_>) =
            columns.collect();
        let Pages { positions, slots, totals, tasks, running } = Pages::of(&reads);
        let (most_rows, most_bytes, functions) =
            (i64::from(PAGE_ROWS), i64::from(PAGE_BYTES), &self.functions);
        let has_history = reads.iter().any(|read| matches!(read.of, Table::History));
        let (read, read_messages) = if has_history {
            (&functions.read.with_history, &functions.read_messages.with_history)
        } else {
            (&functions.read.plain, &functions.read_messages.plain)
        };
        let is_current = self.is_current() || has_history;
        #[rustfmt::skip]
        let (function, more): (_, &[&(dyn ToSql + Sync)]) = match (is_current, positions.is_empty()) {
            (true, true) => (read, &[&allowances]),
            (true, false) => (
                read_messages,
                &[&allowances, &positions, &slots, &tasks.0, &tasks.1, &tasks.2, &running, &most_rows, &most_bytes],
            ),
            (false, true) => (&functions.earlier_read, &[]),
            (false, false) => (&functions.earlier_read_messages, &[&positions, &slots, &totals, &running, &most_rows, &most_bytes]),
        };
        let common: [&(dyn ToSql + Sync); 4] = [&tables, &kinds, &keys, &ids];
        let mut found: Vec<_> = reads.iter().map(|_| None).collect();
        for row in self.call(&self.reads, function, &[&common, more].concat()).await? {
            let at = index(&row, reads.len())?;
            found[at] = Some(record(&row, &reads[at].of, found[at].take())?);
        }
        Ok(found)
    }
}

/// A page has several rows, and is `earlier` after the first.
fn record(row: &Row, of: &Table, earlier: Option<Record>) -> Result<Record, Fault> {
    let (first, second): (i64, i64) = (get(row, 1)?, get(row, 3)?);
    let json = get::<Option<&str>>(row, 2)?.map(|json| Bytes::copy_from_slice(json.as_bytes()));
    let size = usize::try_from(second).unwrap_or(0);
    Ok(match (of, json) {
        (Table::State, Some(json)) => Record::State(State { version: first, json }),
        (Table::Receipt(_) | Table::MarkedReceipt(_), Some(json)) => Record::Reply(json),
        (Table::State | Table::Receipt(_) | Table::MarkedReceipt(_), None) => Record::TooLarge(size),
        (Table::Alarm, _) => {
            Record::Alarm { failures: first, late: Duration::from_millis(second.unsigned_abs()) }
        }
        (Table::History, _) => Record::Head(Head { sequence: first, expires_at_ms: second }),
        (Table::Owner, _) => Record::Owner { fence: first, sequence: second },
        (Table::Page(_), json) => {
            let mut page = if let Some(Record::Page(page)) = earlier { page } else { Rows::default() };
            match json {
                Some(body) => page.rows.push(messages::message(row, first, body, second)?),
                None => page.withhold(size, get::<Option<&str>>(row, 5)?.is_some()),
            }
            Record::Page(page)
        }
    })
}
