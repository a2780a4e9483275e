//! The due rows of a key that were read, and have not had their turn. A part of the [machine](super::machine).

use crate::database::messages::{Mail, Message, PAGE_BYTES, PAGE_ROWS, ROW_BYTES, Rows};
use std::{cmp::Reverse, collections::VecDeque, time::Duration};

/// A sort whose handlers have taken this long leaves its other rows to the next page. So the key soon gives way to others, and sees
/// what has become due since.
const PAGE_TIME: Duration = Duration::from_millis(250);
/// The allowance for a sort that has as many rows and bytes as a page can.
const FULL_ALLOWANCE: usize = PAGE_BYTES as usize + PAGE_ROWS as usize * ROW_BYTES;

const ALARM: usize = 0;
const TIMERS: usize = 1;
const MESSAGES: usize = 2;

/// Its sorts take turns.
pub(super) struct Page {
    /// Results count as timers.
    sorts: [VecDeque<Message>; 3],
    /// The sort of the latest turn.
    last: usize,
    /// By sort.
    spent: [Duration; 3],
    pub(super) bytes: usize,
    rest: Rest,
}

/// What a page leaves for the next one.
#[derive(Clone, Copy, Default)]
pub(super) struct Rest {
    pub(super) rows: bool,
    pub(super) alarm: bool,
    pub(super) allowance: usize,
}

impl Page {
    /// Returns the tasks apart, since they have no turn.
    pub(super) fn new(Rows { mut rows, withheld, .. }: Rows, alarm: Option<Message>) -> (Self, Vec<Message>) {
        let bodies = rows.iter().map(|row| row.body.len());
        let (sum, largest) = (bodies.clone().sum::<usize>(), bodies.max().max(withheld).unwrap_or(0));
        let is_cut = withheld.is_some() || rows.len() >= PAGE_ROWS as usize || sum >= PAGE_BYTES as usize;
        // The next rows are probably like these.
        let allowance =
            if is_cut { (largest + ROW_BYTES).next_power_of_two().max(FULL_ALLOWANCE) } else { 0 };
        let (bytes, rest) = (sum + rows.len() * ROW_BYTES, Rest { rows: is_cut, alarm: false, allowance });
        // The most overdue timer comes first.
        rows.sort_by_key(|row| (Reverse(row.name.as_ref().map(|_| row.late)), row.id));
        let tasks = rows.extract_if(.., |row| row.task.is_some()).collect();
        let messages = rows.split_off(rows.partition_point(|row| row.name.is_some()));
        let sorts = [alarm.into_iter().collect(), rows.into(), messages.into()];
        (Self { sorts, last: MESSAGES, spent: Default::default(), bytes, rest }, tasks)
    }

    pub(super) fn empty() -> Self {
        Self::new(Rows::default(), None).0
    }

    fn next_sort(&self) -> Option<usize> {
        let mut in_turn = (1..=self.sorts.len()).map(|step| (self.last + step) % self.sorts.len());
        in_turn.find(|sort| !self.sorts[*sort].is_empty() && self.spent[*sort] < PAGE_TIME)
    }

    /// `Some` if no further row is to have its turn.
    pub(super) fn end(&mut self) -> Option<Rest> {
        self.next_sort().is_none().then(|| {
            self.leave_for_next();
            self.rest
        })
    }

    pub(super) fn pop(&mut self) -> Option<Message> {
        self.last = self.next_sort()?;
        self.sorts[self.last].pop_front()
    }

    /// For the row that was popped last.
    pub(super) fn spend(&mut self, time: Duration) {
        self.spent[self.last] += time;
    }

    /// The row that was popped last is to come in the next page, and so are all others.
    pub(super) fn put_off(&mut self, row: &Message) {
        *if row.is_set_alarm() { &mut self.rest.alarm } else { &mut self.rest.rows } = true;
        self.leave_for_next();
    }

    pub(super) fn leave_for_next(&mut self) {
        let [alarm, timers, messages] = std::mem::take(&mut self.sorts);
        self.rest.alarm |= !alarm.is_empty();
        self.rest.rows |= !timers.is_empty() || !messages.is_empty();
        self.bytes = 0;
    }

    /// The later messages wait for one that has failed. If it is a dead letter now, they come in the next page.
    pub(super) fn hold_messages(&mut self, is_dead: bool) {
        self.sorts[MESSAGES].clear();
        self.rest.rows |= is_dead;
    }

    /// No later turn may get what a turn has replaced, cancelled or erased.
    pub(super) fn forget(&mut self, sets_alarm: bool, mail: Option<&Mail>) {
        if sets_alarm {
            self.sorts[ALARM].clear();
        }
        if let Some(mail) = mail.filter(|mail| mail.cancels_all || !mail.cancelled.is_empty()) {
            self.sorts[TIMERS].retain(|row| !is_cancelled(row, mail));
            self.sorts[MESSAGES].retain(|_| mail.erasure.is_none());
        }
    }
}

pub(super) fn is_cancelled(row: &Message, mail: &Mail) -> bool {
    row.name.as_ref().is_some_and(|name| mail.cancels(name))
}
