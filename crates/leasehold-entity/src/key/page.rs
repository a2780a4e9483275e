//! A *page* holds the due *rows* of a key (its messages, timers and alarm) from their read until their
//! *turns* (the runs of their handlers), and decides their order. It is a part of the key's
//! [machine](super::machine).

use crate::database::messages::{Mail, Message, PAGE_BYTES, PAGE_ROWS, ROW_BYTES, Rows};
use std::{cmp::Reverse, collections::VecDeque, time::Duration};

/// The handler time that one queue may use per page. Its remaining rows then wait for the next page. This
/// lets other keys run, and lets this key pick up rows that have become due meanwhile.
const QUEUE_TIME_BUDGET: Duration = Duration::from_millis(250);
/// The byte limit with which a read can return a full page.
const FULL_ALLOWANCE: usize = PAGE_BYTES as usize + PAGE_ROWS as usize * ROW_BYTES;

/// Identifies one of the queues of a page.
#[derive(Clone, Copy)]
enum Source {
    Alarm,
    /// The timers, and the results of tasks.
    Timers,
    Messages,
}

impl Source {
    /// All sources in round-robin order, beginning after this one.
    const fn successors(self) -> [Self; 3] {
        match self {
            Self::Alarm => [Self::Timers, Self::Messages, Self::Alarm],
            Self::Timers => [Self::Messages, Self::Alarm, Self::Timers],
            Self::Messages => [Self::Alarm, Self::Timers, Self::Messages],
        }
    }
}

/// The remaining rows of one [`Source`].
struct Queue {
    rows: VecDeque<Message>,
    /// The time that the handlers of this queue have taken.
    spent: Duration,
}

impl Queue {
    const fn new(rows: VecDeque<Message>) -> Self {
        Self { rows, spent: Duration::ZERO }
    }

    fn has_next(&self) -> bool {
        !self.rows.is_empty() && self.spent < QUEUE_TIME_BUDGET
    }

    /// Drops the rows, and frees their memory. Returns whether there were any.
    fn discard(&mut self) -> bool {
        !std::mem::take(&mut self.rows).is_empty()
    }
}

/// The due rows of one read that have not had their turns yet.
///
/// The alarm, the timers and the messages have a queue each. The queues alternate, so that none waits for the
/// backlog of another.
pub(super) struct Page {
    alarm: Queue,
    timers: Queue,
    messages: Queue,
    /// The queue of the row that was popped last.
    last_source: Source,
    /// The memory that the rows need.
    pub(super) bytes: usize,
    leftover: Leftover,
}

/// What a page leaves for the next one.
#[derive(Clone, Copy, Default)]
pub(super) struct Leftover {
    /// Whether more messages, timers or tasks may be due.
    pub(super) has_rows: bool,
    /// Whether the alarm is still due.
    pub(super) has_alarm: bool,
    /// The byte limit that the next read needs. It is zero if the last limit was enough.
    pub(super) allowance: usize,
}

impl Page {
    /// Builds a page. Its tasks are returned separately, since they have no turn.
    pub(super) fn new(Rows { mut rows, withheld, .. }: Rows, alarm: Option<Message>) -> (Self, Vec<Message>) {
        let body_bytes: usize = rows.iter().map(|row| row.body.len()).sum();
        let bytes = body_bytes + rows.len() * ROW_BYTES;
        let is_full = rows.len() >= PAGE_ROWS as usize || body_bytes >= PAGE_BYTES as usize;
        let mut leftover = Leftover::default();
        if is_full || withheld.is_some() {
            // More rows may be due, probably of similar size, so let the next read fit the largest one.
            let largest_body = rows.iter().map(|row| row.body.len()).chain(withheld).max().unwrap_or(0);
            leftover.has_rows = true;
            leftover.allowance = (largest_body + ROW_BYTES).next_power_of_two().max(FULL_ALLOWANCE);
        }

        // Timers and tasks come first, the most overdue at the front. Messages follow in the order of their
        // ids.
        rows.sort_by_key(|row| {
            let overdue = if row.is_message() { None } else { Some(row.late) };
            (Reverse(overdue), row.id)
        });
        let tasks = rows.extract_if(.., |row| row.task_kind().is_some()).collect();
        let first_message = rows.partition_point(|row| !row.is_message());
        let messages = rows.split_off(first_message);
        let page = Self {
            alarm: Queue::new(alarm.into_iter().collect()),
            timers: Queue::new(rows.into()),
            messages: Queue::new(messages.into()),
            // This makes the alarm come first.
            last_source: Source::Messages,
            bytes,
            leftover,
        };
        (page, tasks)
    }

    pub(super) fn empty() -> Self {
        let (page, _tasks) = Self::new(Rows::default(), None);
        page
    }

    const fn queue(&self, source: Source) -> &Queue {
        match source {
            Source::Alarm => &self.alarm,
            Source::Timers => &self.timers,
            Source::Messages => &self.messages,
        }
    }

    const fn last_queue_mut(&mut self) -> &mut Queue {
        match self.last_source {
            Source::Alarm => &mut self.alarm,
            Source::Timers => &mut self.timers,
            Source::Messages => &mut self.messages,
        }
    }

    fn next_source(&self) -> Option<Source> {
        self.last_source.successors().into_iter().find(|source| self.queue(*source).has_next())
    }

    /// Whether a further row is to have its turn.
    pub(super) fn has_next(&self) -> bool {
        self.next_source().is_some()
    }

    /// Takes the next row in round-robin order, skipping queues that have used up their time.
    pub(super) fn pop(&mut self) -> Option<Message> {
        self.last_source = self.next_source()?;
        self.last_queue_mut().rows.pop_front()
    }

    /// Drops the remaining rows, and returns what the next page must read.
    pub(super) fn close(mut self) -> Leftover {
        self.leave_for_next();
        self.leftover
    }

    /// Charges a handler's run time to the queue of the row that was popped last.
    pub(super) fn spend(&mut self, time: Duration) {
        self.last_queue_mut().spent += time;
    }

    /// Leaves the row that was popped last, and all others, to the next page.
    pub(super) fn put_back(&mut self, row: &Message) {
        if row.is_in_alarm_table() {
            self.leftover.has_alarm = true;
        } else {
            self.leftover.has_rows = true;
        }
        self.leave_for_next();
    }

    /// Drops all rows. They stay in the database, and are read again with the next page.
    pub(super) fn leave_for_next(&mut self) {
        self.leftover.has_alarm |= self.alarm.discard();
        self.leftover.has_rows |= self.timers.discard();
        self.leftover.has_rows |= self.messages.discard();
        self.bytes = 0;
    }

    /// Drops the remaining messages, so that they cannot overtake one that has failed. If the failed message
    /// has become a dead letter, it no longer blocks them, so another page is requested.
    pub(super) fn hold_messages(&mut self, is_dead_letter: bool) {
        self.messages.rows.clear();
        self.leftover.has_rows |= is_dead_letter;
    }

    /// Drops the rows that a turn has replaced, cancelled or erased, so that no later turn gets them.
    pub(super) fn forget(&mut self, sets_alarm: bool, mail: Option<&Mail>) {
        if sets_alarm {
            self.alarm.rows.clear();
        }
        // Most handlers cancel nothing, and skip the scan. An erasure always sets `cancels_all`, so it is not
        // skipped.
        if let Some(mail) = mail
            && (mail.cancels_all || !mail.cancelled.is_empty())
        {
            self.timers.rows.retain(|row| !is_cancelled(row, mail));
            if mail.erasure.is_some() {
                self.messages.rows.clear();
            }
        }
    }
}

/// Whether `mail`, a turn's changes to the message table, cancels this timer or task.
pub(super) fn is_cancelled(row: &Message, mail: &Mail) -> bool {
    row.name().is_some_and(|name| mail.cancels(name))
}
