//! Reads the page of a key that has a ticket, and starts its tasks.
//!
//! The turns of a page do not wait for each other's commits. But each keeps the ticket until then, so that no page has a row twice.

use super::{Driver, Work};
use crate::{
    commit::Sort,
    database::{
        Record, Table,
        messages::{Message, PAGE_ROWS, PageRead, Rows},
        slot_of,
    },
    key::{
        after_commit::{fate_of, log_suspect},
        machine::Ending,
        page::Rest,
        row::{Precaution, Verdict},
        task_run,
    },
    shard::{Suspect, Suspects, TaskPlace, Ticket, Wanted},
};
use leasehold::store::AttemptId;
use leasehold_service::Reason;
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::sync::oneshot;
use tracing::Span;

/// A key has at most a page of messages and one of timers uncommitted. So later rows cannot have been running at a crash.
const UNCOMMITTED_ROWS: u32 = 2 * PAGE_ROWS;

pub(super) struct OpenPage {
    pub(super) ticket: Arc<Ticket>,
    /// Those of tasks that the allowance has left out.
    places: Vec<TaskPlace>,
    suspects: Suspects,
    /// Of the term, just before the read.
    age: Duration,
    /// Of this page and of those just before it.
    turns: u32,
}

impl OpenPage {
    fn suspect(&self, row: &Message) -> Option<Suspect> {
        let may_have_run =
            row.late > self.age && (self.turns <= UNCOMMITTED_ROWS || row.task.is_some() || row.is_alarm());
        self.suspects.of(&self.ticket.key, row, may_have_run)
    }
}

impl Driver {
    pub(super) async fn read_page(&mut self) {
        let Some((mut ticket, share)) = self.update(|active| active.ticket.take()).map(|both| *both) else {
            return;
        };
        let mut wanted = std::mem::take(&mut ticket.wanted);
        let has_room = self.update(|active| {
            active.take_share(share);
            active.key.expect_state(wanted.state_bytes);
            self.take_room(active, ticket.sort, wanted.room_for_page())
        });
        if !has_room {
            wanted.state_bytes = self.update(|active| active.key.state_bytes());
            if self.wait(pin!(self.give_way()), || self.obstacle()).await.flatten().is_ok() {
                ticket.again(ticket.sort, wanted);
            }
            return;
        }
        let age = self.shard().began.elapsed();
        // After an error, the search finds the key again.
        let Ok((tasks, withholds_task, suspects)) =
            self.wait(pin!(self.fetch(&wanted)), || self.obstacle()).await.flatten()
        else {
            return;
        };
        let mut page =
            OpenPage { ticket: Arc::new(ticket), places: wanted.places, suspects, age, turns: wanted.turns };
        for task in tasks.into_iter().filter(|_| self.obstacle().is_none()) {
            // The functions of release 0.1.5 do not read by type.
            let fits = page.places.iter().position(|place| task.task.as_deref() == Some(&place.task));
            if let Some(at) = fits.or_else(|| page.places.len().checked_sub(1)) {
                let (place, suspect) = (page.places.swap_remove(at), page.suspect(&task));
                task_run::start(&self.keys, &self.lineage.key, task, place, suspect);
            }
        }
        page.places.retain(|_| withholds_task);
        self.page = Some(page);
    }

    /// Gives the machine its page. Returns the tasks, and whether the allowance has left one out.
    async fn fetch(&self, wanted: &Wanted) -> Result<(Vec<Message>, bool, Suspects), Reason> {
        let (shard, key) = (self.shard(), &self.lineage.key);
        let suspects = shard.suspects().await.clone();
        let (before, mut questions) =
            self.update(|active| (active.key.uncommitted(), active.key.questions(None)));
        if wanted.rows {
            // Before the read, whose snapshot may be older than the results of these tasks.
            let running = shard.kind.places.running(key);
            questions.push((
                Table::Page(PageRead { slot: slot_of(key), tasks: wanted.tasks(), running }),
                wanted.allowance(),
            ));
        }
        questions.extend(wanted.alarm.then_some((Table::Alarm, 0)));
        let (mut rows, mut alarm) = (Rows::default(), None);
        let others = self.read(questions).await?.into_iter().filter_map(|answer| {
            match answer {
                (_, Some(Record::Page(found))) => rows = found,
                (_, Some(Record::Alarm { late, failures })) => alarm = Some(Message::alarm(late, failures)),
                other => return Some(other),
            }
            None
        });
        let others: Vec<_> = others.collect();
        let withholds_task = rows.withholds_task;
        let tasks = self.update(|active| {
            active.key.learn(None, others.into_iter());
            let tasks = active.key.open(rows, alarm, &before);
            active.fit_share();
            tasks
        });
        Ok((tasks, withholds_task, suspects))
    }

    pub(super) fn close_page(&mut self, Rest { rows, alarm, allowance }: Rest) {
        let state_bytes = self.update(|active| {
            active.fit_share();
            active.key.state_bytes()
        });
        if let Some(OpenPage { ticket, places, turns, .. }) = self.page.take().filter(|_| rows || alarm) {
            let sort = if rows { Sort::Mailbox } else { Sort::Alarm };
            ticket.again(sort, Wanted { rows, alarm, places, state_bytes, page_bytes: allowance, turns });
        }
    }

    /// Returns the ending if a suspect must not run. One that has often been cut short is put off first, by a commit of its own.
    pub(super) async fn judge(&self, row: &Message, suspect: &Suspect) -> Result<Option<Ending>, Reason> {
        match self.update(|active| active.key.judge(suspect.counts())) {
            Verdict::SetAside(cause) => return Ok(Some(Ending::SetAside(cause))),
            Verdict::Run => log_suspect(self.shard(), row, suspect),
            Verdict::RunAfter(precaution) => {
                log_suspect(self.shard(), row, suspect);
                self.commit_precaution(row, &precaution).await?;
            }
        }
        Ok(None)
    }

    async fn commit_precaution(&self, row: &Message, precaution: &Precaution) -> Result<(), Reason> {
        let owner = &self.shard().owner;
        // A precaution has no body, so the least room is enough.
        let room = owner.room(self.lineage.sort, 0).await;
        let writes = self.update(|active| active.key.submit_precaution(row, precaution, AttemptId::random));
        let keys = self.keys.clone();
        let key = self.lineage.key.clone();
        let (sender, committed) = oneshot::channel();
        // The committer tells the machine, because this future can be dropped before the end.
        owner.submit(&self.lineage, writes, Some(room), Span::current(), move |result| {
            keys.update(&key, |active| active.key.end(fate_of(&result)));
            let _ = sender.send(result);
        });
        match committed.await {
            Ok(Ok(())) => Ok(()),
            _ => Err(self.why_not()),
        }
    }

    /// Counts the turn of a row, and finds out whether it may have ended a process.
    pub(super) fn suspect(&mut self, work: &Work) -> Option<Suspect> {
        let (Work::Row(row), Some(page)) = (work, &mut self.page) else { return None };
        page.turns = page.turns.saturating_add(1);
        page.suspect(row)
    }
}
