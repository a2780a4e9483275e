//! Reads a *page*, the due messages, timers, tasks and alarm of one key, and starts the tasks among them. A
//! key needs a [`PageTicket`] for that, and each task needs a [`TaskPlace`], which limits how many run at
//! once.
//!
//! The *turns* (handler runs) of a page do not wait for each other's commits. Each holds the ticket until it
//! is committed, so that the next page cannot contain the same row again.
//!
//! A row that may have been running when a process crashed is a *suspect*, and is judged before it runs.

use super::{Driver, Work};
use crate::{
    commit::WorkClass,
    database::{
        Record, Table,
        messages::{Message, PAGE_ROWS, PageRead, Rows},
        slot_of,
    },
    key::{
        after_commit::{commit_result_of, log_suspect},
        machine::Ending,
        page::Leftover,
        row::{Precaution, Verdict},
        task_run,
    },
    shard::{PageRequest, PageTicket, Suspect, Suspects, TaskPlace},
};
use leasehold_core::AttemptId;
use leasehold_service::Reason;
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::sync::oneshot;
use tracing::Span;

/// How many rows of a key can be uncommitted at once: a page of messages, and one of timers. Rows further
/// back cannot have been running at a crash.
const MAX_UNCOMMITTED_ROWS: u32 = 2 * PAGE_ROWS;

/// The driver's state for the page whose turns are running.
pub(super) struct OpenPage {
    pub(super) ticket: Arc<PageTicket>,
    /// The places of the tasks that did not fit into the read's byte limit. They are passed to the next page.
    places: Vec<TaskPlace>,
    suspects: Suspects,
    /// How long this replica had led the shard just before the read. A row that is overdue by more than that
    /// was already due before this term began.
    term_age: Duration,
    /// The number of turns in this page and in the unbroken series of pages that led to it.
    turns: u32,
}

/// The part of a fetched page that the driver handles. The other rows go to the state machine.
struct PageTasks {
    tasks: Vec<Message>,
    /// Whether a task did not fit into the read's byte limit.
    withholds_task: bool,
    suspects: Suspects,
}

impl OpenPage {
    /// Returns the row as a suspect if it has a crash record, or may have been running at the last crash.
    fn suspect(&self, row: &Message) -> Option<Suspect> {
        let was_due_before_term = row.late > self.term_age;
        let may_have_started =
            self.turns <= MAX_UNCOMMITTED_ROWS || row.task_kind().is_some() || row.is_alarm();
        self.suspects.of(&self.ticket.key, row, was_due_before_term && may_have_started)
    }

    /// Takes one of the page's places for this type of task, if any is left.
    fn take_place(&mut self, task: &Message) -> Option<TaskPlace> {
        let index = self.places.iter().position(|place| task.task_kind() == Some(&place.task))?;
        Some(self.places.swap_remove(index))
    }
}

impl Driver {
    /// Uses the key's ticket to read a page, and starts its tasks. If memory is short, this releases the
    /// key's memory and requests a new ticket instead. If the read fails, no page is opened.
    pub(super) async fn read_page(&mut self) {
        let Some(ticket_and_reservation) = self.update(|active| active.ticket.take()) else { return };
        let (mut ticket, reservation) = *ticket_and_reservation;
        let mut request = std::mem::take(&mut ticket.request);
        let is_reserved = self.update(|active| {
            active.set_reservation(reservation);
            active.machine.expect_state(request.state_bytes);
            self.try_reserve(active, ticket.class, request.memory_for_page())
        });
        if !is_reserved {
            // The state needs more memory than came with the ticket. Release everything, and queue again for
            // the right amount.
            request.state_bytes = self.update(|active| active.machine.state_bytes());
            let released = self.wait(pin!(self.release_memory()), || self.reason_to_stop()).await.flatten();
            if released.is_ok() {
                ticket.request_next_page(ticket.class, request);
            }
            return;
        }
        let term_age = self.shard().began.elapsed();
        let fetched = self.wait(pin!(self.fetch(&request)), || self.reason_to_stop()).await.flatten();
        // An error needs no retry here, because the periodic search finds the key again.
        let Ok(PageTasks { tasks, withholds_task, suspects }) = fetched else { return };
        let mut page = OpenPage {
            ticket: Arc::new(ticket),
            places: request.places,
            suspects,
            term_age,
            turns: request.turns,
        };
        self.start_tasks(&mut page, tasks);
        // Release the unused places, unless a task that did not fit needs one in the next page.
        if !withholds_task {
            page.places.clear();
        }
        self.page = Some(page);
    }

    /// Starts each task for which the page has a place, unless the key must stop. Tasks that are not started
    /// stay due in the database.
    fn start_tasks(&self, page: &mut OpenPage, tasks: Vec<Message>) {
        for task in tasks {
            if self.reason_to_stop().is_none()
                && let Some(place) = page.take_place(&task)
            {
                let suspect = page.suspect(&task);
                task_run::start(&self.keys, &self.lineage.key, task, place, suspect);
            }
        }
    }

    /// Reads a page, along with the state and the head of the history if the machine lacks them. Returns the
    /// tasks, and gives everything else to the machine.
    async fn fetch(&self, request: &PageRequest) -> Result<PageTasks, Reason> {
        let shard = self.shard();
        let key = &self.lineage.key;
        let suspects = shard.suspects().await.clone();
        let (uncommitted, mut needed_reads) = self.update(|active| {
            let uncommitted = active.machine.uncommitted();
            (uncommitted, active.machine.needed_reads(None))
        });
        if request.rows {
            // The running tasks are listed before the read, whose snapshot may be older than their results.
            let running = shard.kind.places.running(key);
            let read = PageRead { slot: slot_of(key), tasks: request.tasks(), running };
            needed_reads.push((Table::Page(read), request.allowance()));
        }
        if request.alarm {
            needed_reads.push((Table::Alarm, 0));
        }
        let answers = self.read(needed_reads).await?;

        let mut rows = Rows::default();
        let mut alarm = None;
        let mut other_answers = Vec::new();
        for answer in answers {
            match answer {
                (_, Some(Record::Page(found))) => rows = found,
                (_, Some(Record::Alarm { late, failures })) => alarm = Some(Message::alarm(late, failures)),
                other => other_answers.push(other),
            }
        }
        let withholds_task = rows.withholds_task;
        let tasks = self.update(|active| {
            active.machine.learn(None, other_answers.into_iter());
            let tasks = active.machine.open(rows, alarm, &uncommitted);
            active.shrink_reservation();
            tasks
        });
        Ok(PageTasks { tasks, withholds_task, suspects })
    }

    /// Releases the page's memory, and asks for another page if due work is left.
    pub(super) fn close_page(&mut self, leftover: Leftover) {
        let state_bytes = self.update(|active| {
            active.shrink_reservation();
            active.machine.state_bytes()
        });
        let Some(page) = self.page.take() else { return };
        if !leftover.has_rows && !leftover.has_alarm {
            return;
        }
        let class = if leftover.has_rows { WorkClass::Mailbox } else { WorkClass::Alarm };
        let request = PageRequest {
            rows: leftover.has_rows,
            alarm: leftover.has_alarm,
            places: page.places,
            state_bytes,
            page_bytes: leftover.allowance,
            turns: page.turns,
        };
        page.ticket.request_next_page(class, request);
    }

    /// Decides whether a row that is suspected of crashing the process may run. Returns `None` if it may, and
    /// otherwise the ending that makes it a dead letter.
    ///
    /// If crashes have often interrupted the row, this first commits a later due time for it. The row still
    /// runs now, but is not retried immediately after another crash.
    pub(super) async fn judge(&self, row: &Message, suspect: &Suspect) -> Result<Option<Ending>, Reason> {
        let counts = suspect.counts();
        match self.update(|active| active.machine.judge(counts)) {
            Verdict::SetAside(cause) => return Ok(Some(Ending::SetAside(cause))),
            Verdict::Run => log_suspect(self.shard(), row, counts),
            Verdict::RunAfter(precaution) => {
                log_suspect(self.shard(), row, counts);
                self.commit_precaution(row, &precaution).await?;
            }
        }
        Ok(None)
    }

    /// Postpones a suspect in the database before it runs, and waits for that commit.
    async fn commit_precaution(&self, row: &Message, precaution: &Precaution) -> Result<(), Reason> {
        let owner = &self.shard().owner;
        // A precaution writes no state or body, so it needs no bytes beyond the minimum.
        let reservation = owner.reserve(self.lineage.class, 0).await;
        let writes =
            self.update(|active| active.machine.submit_precaution(row, precaution, AttemptId::random));
        let keys = self.keys.clone();
        let key = self.lineage.key.clone();
        let (sender, committed) = oneshot::channel();
        // Update the machine in the callback, because this future may be dropped before the commit completes.
        owner.submit(&self.lineage, writes, Some(reservation), Span::current(), move |result| {
            keys.update(&key, |active| active.machine.end(commit_result_of(&result)));
            let _ = sender.send(result);
        });
        match committed.await {
            Ok(Ok(())) => Ok(()),
            _ => Err(self.failure_reason()),
        }
    }

    /// Increments the page's turn count if `work` is a row. Returns a [`Suspect`] if that row may have
    /// crashed a process.
    pub(super) fn count_turn(&mut self, work: &Work) -> Option<Suspect> {
        let Work::Row(row) = work else { return None };
        let page = self.page.as_mut()?;
        page.turns = page.turns.saturating_add(1);
        page.suspect(row)
    }
}
