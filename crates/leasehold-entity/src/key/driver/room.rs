//! What a turn waits for before its handler may run: room for what it reads, that read, and a pass for each step.
//!
//! What was checked before a wait is checked after it.

use super::{Driver, Work};
use crate::{
    commit::{
        Sort,
        room::{Party, Share},
    },
    database::{Record, Table},
    key::{Active, machine::Ending, pacer::Lane},
    shard::{Step, Suspect},
};
use leasehold::store::{backoff::Backoff, driver::link::backoff};
use leasehold_service::Reason;
use std::{sync::atomic::Ordering::Relaxed, time::Duration};
use tokio::time::sleep;

/// Lets a handler run until it waits.
pub(super) struct Pass {
    /// For the commit of the turn, if this is its last step.
    pub(super) room: Share,
    _step: Option<Step>,
}

impl Pass {
    pub(super) fn into_room(self) -> Share {
        self.room
    }
}

/// Between two looks whether a caller has read its replies. Waking its calls for each one would slow down the callers that do read.
pub(super) fn parked_pauses() -> Backoff {
    backoff(Duration::from_millis(5), Duration::from_millis(200))
}

pub(super) fn is_parked(work: &Work) -> bool {
    work.call().is_some_and(|call| call.is_parked())
}

impl Driver {
    /// Returns the ending if the handler is not to run, and the pass for its first step. `None` if the call is parked, or the row
    /// lacks room.
    pub(super) async fn prepare(
        &self,
        work: &Work,
        suspect: Option<&Suspect>,
    ) -> Result<Option<(Option<Ending>, Pass)>, Reason> {
        let (call, health) = (work.call(), &self.shard().kind.backend.health);
        let sort = self.page.as_ref().filter(|_| call.is_none()).map_or(Sort::Call, |page| page.ticket.sort);
        let (mut known, bytes) = loop {
            let asked = self.update(|active| {
                let key = self.take_room(active, sort, 0).then_some(&mut active.key)?;
                let questions = key.questions(call);
                let answer =
                    if questions.is_empty() { call.and_then(|call| key.repetition(call)) } else { None };
                Some((questions, answer, key.state_bytes()))
            });
            match asked {
                Some((questions, answer, bytes)) if questions.is_empty() => {
                    break (answer.map(Ending::Repeated), bytes);
                }
                Some((questions, ..)) => Box::pin(self.ask(work, questions)).await?,
                None if call.is_some() => Box::pin(self.wait_for_room()).await?,
                // It waits in its line, so that calls go on.
                None => return Box::pin(self.give_way()).await.map(|_| None),
            }
        };
        if let (Work::Row(row), Some(suspect)) = (work, suspect) {
            known = Box::pin(self.judge(row, suspect)).await?;
        }
        let (lane, suspect) = (self.keys.common.first_steps.lane(bytes), suspect.filter(|_| known.is_none()));
        loop {
            // A call that has not begun can be told the cause, and that it has had no effect.
            health.until_up().await;
            let pass = self.pass(bytes, lane, suspect).await;
            if !health.is_down() {
                return Ok((!is_parked(work)).then_some((known, pass)));
            }
        }
    }

    /// A turn that has begun cannot go back into its queue, so it waits while its call is parked.
    pub(super) async fn later_pass(
        &self,
        work: &Work,
        state_bytes: usize,
        lane: &Lane,
        suspect: Option<&Suspect>,
    ) -> Pass {
        let mut pauses = None;
        loop {
            while is_parked(work) {
                sleep(pauses.get_or_insert_with(parked_pauses).next_delay()).await;
            }
            let pass = self.pass(state_bytes, lane, suspect).await;
            if !is_parked(work) {
                return pass;
            }
        }
    }

    async fn pass(&self, state_bytes: usize, lane: &Lane, suspect: Option<&Suspect>) -> Pass {
        loop {
            let room = self.shard().owner.room(self.lineage.sort, state_bytes).await;
            lane.ready().await;
            let step = if let Some(suspect) = suspect { Box::pin(suspect.step()).await } else { None };
            // Other turns may have written much more than they had taken.
            if !room.is_overdrawn() {
                return Pass { room, _step: step };
            }
        }
    }

    /// Whether the key has room for all that it needs and `more`, or can get it at once. A key that has had its turn gives way
    /// to those who wait. One with a page does so at its end.
    pub(super) fn take_room(&self, active: &mut Active, sort: Sort, more: usize) -> bool {
        self.keys.load(active);
        let (bytes, gives_way) = (active.key.room() + more, active.has_had_turn && self.page.is_none());
        if active
            .share
            .as_ref()
            .is_some_and(|share| share.bytes() >= bytes && !(gives_way && share.is_wanted()))
        {
            return true;
        }
        let share = self.shard().kind.room.try_take(Party::new(0, sort, bytes), bytes);
        share.map(|share| active.take_share(share)).is_some()
    }

    /// A key that waits holds no room, or the keys could block each other.
    async fn wait_for_room(&self) -> Result<(), Reason> {
        let bytes = self.give_way().await?;
        let share = self.shard().kind.room.take(Party::new(0, Sort::Call, bytes), bytes).await;
        self.update(|active| active.take_share(share));
        Ok(())
    }

    /// Moves the state to the cache. Returns the room that the key needs to go on.
    pub(super) async fn give_way(&self) -> Result<usize, Reason> {
        if !self.update(|active| active.key.is_settled()) {
            self.settle().await?;
        }
        Ok(self.update(|active| {
            self.keys.unload(active);
            active.key.room()
        }))
    }

    /// Waits until all submitted turns have ended.
    pub(super) async fn settle(&self) -> Result<(), Reason> {
        self.shard().owner.confirm(&self.lineage).await.map_err(|_| self.why_not())
    }

    async fn ask(&self, work: &Work, questions: Vec<(Table, usize)>) -> Result<(), Reason> {
        let answers = self.read(questions).await?;
        self.update(|active| {
            active.key.learn(work.call(), answers.into_iter());
            active.fit_share();
        });
        Ok(())
    }

    /// Returns each table with its answer.
    pub(super) async fn read(
        &self,
        questions: Vec<(Table, usize)>,
    ) -> Result<Vec<(Table, Option<Record>)>, Reason> {
        let tables: Vec<_> = questions.iter().map(|(table, _)| table.clone()).collect();
        let found = self.shard().owner.read(&self.lineage, questions).await.map_err(|_| self.why_not())?;
        let answers: Vec<_> = tables.into_iter().zip(found).collect();
        if answers.iter().any(|answer| matches!(answer, (Table::State, None | Some(Record::State(_))))) {
            self.keys.common.loads.fetch_add(1, Relaxed);
        }
        Ok(answers)
    }
}

impl Active {
    pub(super) fn take_share(&mut self, share: Share) {
        (self.share, self.has_had_turn) = (Some(share), false);
    }

    pub(super) fn is_share_wanted(&self) -> bool {
        self.share.as_ref().is_some_and(Share::is_wanted)
    }

    /// For a state that a turn has made larger.
    pub(super) fn grow_share(&mut self) {
        if let Some(share) = &mut self.share {
            share.resize(share.bytes().max(self.key.room()));
        }
    }

    /// Gives back what a read has not brought, or a page no longer needs.
    pub(super) fn fit_share(&mut self) {
        if let Some(share) = &mut self.share {
            share.resize(share.bytes().min(self.key.room()));
        }
    }
}
