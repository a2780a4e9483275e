//! The turns of a key's messages, timers and results.
//!
//! They do not wait for each other's commits. But the key stays open until all are committed, so that no page has a row twice.

use super::{AfterCommit, KeyTask, retry_pause};
use crate::{
    TARGET,
    committer::Writes,
    database::{
        Record, Table,
        messages::{Mail, Message, PAGE_BYTES, PAGE_ROWS, PageRead, Update},
        slot_of,
    },
    shard::{Job, Shard, mailboxes::OpenMailbox},
    turn::Trigger,
};
use leasehold_service::Reason;
use std::{cmp::Reverse, collections::VecDeque, pin::pin, sync::Arc, time::Duration};
use tokio::{sync::OwnedSemaphorePermit, time::Instant};

/// A longer chain of messages continues in a linked trace.
const HOPS_OF_A_TRACE: i64 = 32;

/// A page ends after this time, so that slow handlers hold up neither the timers of their key nor the keys that wait for a place.
const PAGE_TIME: Duration = Duration::from_millis(250);

/// The rows that were read, and have not had their turn.
pub(super) struct Page {
    open: Arc<OpenMailbox>,
    rows: VecDeque<Message>,
    until: Instant,
}

impl Page {
    /// After a turn has cancelled a name, no later one may get its message.
    pub(super) fn forget(&mut self, mail: &Mail) {
        if mail.cancels_all || !mail.cancelled.is_empty() {
            self.rows.retain(|row| {
                row.name.as_ref().map_or_else(|| mail.erasure.is_none(), |name| !mail.cancels(name))
            });
        }
    }
}

/// A row whose turn is uncommitted.
pub(super) struct Delivery {
    pub(super) open: Arc<OpenMailbox>,
    id: i64,
    failures: i64,
    is_named: bool,
    permit: Option<OwnedSemaphorePermit>,
}

impl Delivery {
    /// Timers hold up nothing, so they never become dead letters.
    pub(super) fn failure(&self, shard: &Shard, error: &str) -> Writes {
        let (lease, failures) = (shard.owner.term.name(), self.failures.saturating_add(1));
        let is_dead = !self.is_named && failures >= shard.kind.settings.max_failures.into();
        if is_dead {
            tracing::error!(target: TARGET, %lease, error, failures, id = self.id, "a message has become a dead letter");
            self.open.wake_again();
        } else {
            tracing::warn!(target: TARGET, %lease, error, failures, id = self.id, "a message has failed, and will come again");
        }
        let update =
            Update::failure(self.id, failures, error, (!is_dead).then(|| retry_pause(self.failures)));
        Writes { mail: Some(Mail { update: Some(update), ..Mail::default() }.into()), ..Writes::default() }
    }
}

impl KeyTask {
    pub(super) async fn read_page(&mut self, open: OpenMailbox) {
        let (kind, key) = (&self.shard.kind, &self.lineage.key);
        // Before the read, whose snapshot may be older than these commits, and than the results of these tasks.
        let (state, uncommitted): (_, Vec<_>) = self.update(|active| {
            (active.state.clone(), active.uncommitted.iter().filter_map(|turn| turn.mail.clone()).collect())
        });
        let (room, running) = kind.tasks.of_key(key);
        let tasks = if self.shard.outlet.is_draining() { 0 } else { room.min(PAGE_ROWS as usize) as u32 };
        let read = self.read(state, vec![Table::Page(PageRead { slot: slot_of(key), tasks, running })]);
        let read = self.await_while_shedding(pin!(read), || self.obstacle()).await.flatten();
        let Ok(Some(Some(Record::Page(mut rows)))) = read.map(|(_, mut found)| found.pop()) else { return };
        if rows.len() >= PAGE_ROWS as usize
            || rows.iter().map(|row| row.body.len()).sum::<usize>() >= PAGE_BYTES as usize
        {
            open.wake_again();
        }
        // Timers come first, the most overdue before the others.
        rows.sort_by_key(|row| (row.name.is_none(), Reverse(row.name.as_ref().map(|_| row.late)), row.id));
        let mut page = Page { open: Arc::new(open), rows: rows.into(), until: Instant::now() + PAGE_TIME };
        uncommitted.iter().for_each(|mail| page.forget(mail));
        let (tasks, rows): (VecDeque<_>, _) = page.rows.into_iter().partition(|row| row.task.is_some());
        if self.obstacle().is_none() {
            tasks.into_iter().for_each(|task| self.shard.start_task(key, task));
            self.page = Some(Page { rows, ..page });
            self.deliver(true).await;
        }
    }

    /// Runs the turn of the page's next row. Rows and calls take turns.
    pub(super) async fn deliver(&mut self, is_first: bool) {
        let Some(mut page) = self.page.take() else { return };
        let Some(row) = page.rows.pop_front() else { return };
        let prepare = async {
            let (state, _) = self.read(self.update(|active| active.state.clone()), Vec::new()).await?;
            self.room(state.as_ref()).await;
            Ok(state)
        };
        let began = Instant::now();
        let prepared = self.await_while_shedding(pin!(prepare), || self.obstacle()).await.flatten();
        // To read the rows again would only add to the load of a database that is behind.
        page.until += began.elapsed();
        let Some(stored) = prepared.ok().filter(|_| self.obstacle().is_none()) else { return };

        let (kind, trigger) = (self.shard.kind.clone(), Trigger::Message(&row));
        let is_child = row.failures == 0
            && trigger.name() != "timer"
            && (row.hops == 0 || row.hops % HOPS_OF_A_TRACE != 0);
        let span = kind.continue_trace(self.span(None, trigger.name()), &row, is_child);
        kind.instruments.entity_delivery(kind.layout.name(), trigger.name(), row.late);
        kind.instruments.entity_attempt(kind.layout.name(), trigger.name(), row.failures);
        let mut delivery = Delivery {
            open: page.open.clone(),
            id: row.id,
            failures: row.failures,
            is_named: row.name.is_some(),
            permit: None,
        };
        let submission = match self.turn(stored, trigger, &span).await {
            Ok(mut outcome) => {
                let mail = outcome.mail.get_or_insert_default();
                mail.handled = Some(row.id);
                mail.hops = if is_child { row.hops.saturating_add(1) } else { 1 };
                self.submission(outcome, &span)
            }
            Err(Reason::Turn(error)) => {
                // The later messages wait for this one.
                page.rows.retain(|later| row.name.is_some() || later.name.is_some());
                delivery.failure(&self.shard, &error).into()
            }
            Err(_) => return,
        };
        // After the turn, so that a handler that hangs has no permit. Calls that wait behind this row must not give way.
        if !is_first && self.update(|active| active.queue.is_empty()) {
            let (began, permit) = (Instant::now(), self.shard.backlog.clone().acquire_owned());
            let Ok(permit) = self.await_while_shedding(pin!(permit), || self.obstacle()).await else {
                return;
            };
            (delivery.permit, page.until) = (permit.ok(), page.until + began.elapsed());
        }
        if !page.rows.is_empty() && Instant::now() >= page.until {
            page.open.wake_again();
        } else if !page.rows.is_empty() {
            self.page = Some(page);
            self.update(|active| active.queue.insert(active.queue.len().min(1), Job::Row));
        }
        self.submit(submission, span, AfterCommit::Delivered(delivery));
    }
}
