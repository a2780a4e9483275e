//! What a turn waits for before its handler may run: room for what it reads, that read, and a pass for each
//! step.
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
use bytes::Bytes;
use leasehold::store::{backoff::Backoff, driver::link::backoff};
use leasehold_service::Reason;
use std::{sync::atomic::Ordering::Relaxed, time::Duration};
use tokio::time::sleep;

/// The first pause of a parked call. A caller that reads its replies has made room after about this time.
const SHORTEST_PARKED_PAUSE: Duration = Duration::from_millis(5);
/// The longest pause of a parked call. A caller that reads nothing wakes each of its keys five times a
/// second, and waits no longer than this when it reads again.
const LONGEST_PARKED_PAUSE: Duration = Duration::from_millis(200);

/// Lets a handler run until it waits.
pub(super) struct Pass {
    /// The room for the commit of the turn, if this is its last step.
    pub(super) room: Share,
    /// While this lives, a crash counts against the suspect.
    _step: Option<Step>,
}

/// A turn that has all that it needs.
pub(super) struct Prepared {
    /// How the turn ends, if its handler is not to run. That is rare, so the box keeps the future of each
    /// turn small.
    pub(super) ending: Option<Box<Ending>>,
    pub(super) pass: Pass,
}

/// What a key still needs for a turn.
enum Need {
    Room,
    Answers(Vec<(Table, usize)>),
    Nothing {
        /// The answer to a call that has had its turn before.
        repetition: Option<Result<Bytes, Reason>>,
        state_bytes: usize,
    },
}

impl Pass {
    pub(super) fn into_room(self) -> Share {
        self.room
    }
}

/// The pauses between two checks of whether a caller has read its replies. To wake its calls for each reply
/// would slow down the callers that do read.
pub(super) fn parked_pauses() -> Backoff {
    backoff(SHORTEST_PARKED_PAUSE, LONGEST_PARKED_PAUSE)
}

pub(super) fn is_parked(work: &Work) -> bool {
    work.call().is_some_and(|call| call.is_parked())
}

impl Driver {
    /// Waits for all that a turn needs before its first step. Returns `None` if the call is parked, or the
    /// row lacks room.
    pub(super) async fn prepare(
        &self,
        work: &Work,
        suspect: Option<&Suspect>,
    ) -> Result<Option<Prepared>, Reason> {
        let mut ending;
        let state_bytes = loop {
            match self.update(|active| self.need(active, work)) {
                Need::Nothing { repetition, state_bytes } => {
                    ending = repetition.map(|answer| Box::new(Ending::Repeated(answer)));
                    break state_bytes;
                }
                Need::Answers(needed_reads) => Box::pin(self.ask(work, needed_reads)).await?,
                Need::Room if work.call().is_some() => Box::pin(self.wait_for_room()).await?,
                // A row waits for room in its line, so that calls go on.
                Need::Room => {
                    Box::pin(self.give_way()).await?;
                    return Ok(None);
                }
            }
        };
        if let Work::Row(row) = work
            && let Some(suspect) = suspect
        {
            ending = Box::pin(self.judge(row, suspect)).await?.map(Box::new);
        }
        // A suspect whose handler does not run needs no mark.
        let suspect = if ending.is_none() { suspect } else { None };
        let lane = self.keys.common.first_steps.lane(state_bytes);
        let health = &self.shard().kind.backend.health;
        loop {
            // A call waits out an outage here. It has not begun, so it can be told the cause, and that it has
            // had no effect.
            health.until_up().await;
            let pass = self.pass(state_bytes, lane, suspect).await;
            if health.is_down() {
                continue;
            }
            if is_parked(work) {
                return Ok(None);
            }
            return Ok(Some(Prepared { ending, pass }));
        }
    }

    /// Takes the room for a turn if that is free, and says what else the key needs.
    fn need(&self, active: &mut Active, work: &Work) -> Need {
        let sort = match (work, &self.page) {
            (Work::Row(_), Some(page)) => page.ticket.sort,
            _ => Sort::Call,
        };
        if !self.take_room(active, sort, 0) {
            return Need::Room;
        }
        let needed_reads = active.key.needed_reads(work.call());
        if !needed_reads.is_empty() {
            return Need::Answers(needed_reads);
        }
        let repetition = work.call().and_then(|call| active.key.repetition(call));
        Need::Nothing { repetition, state_bytes: active.key.state_bytes() }
    }

    /// Waits for the pass of a further step. A turn that has begun cannot go back into its queue, so it waits
    /// while its call is parked.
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
                let time = pauses.get_or_insert_with(parked_pauses).next_delay();
                sleep(time).await;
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

    /// Whether the key has room for all that it needs and `more`, or can get it at once. A key that has had
    /// its turn gives way to those who wait. One with a page does so at its end.
    pub(super) fn take_room(&self, active: &mut Active, sort: Sort, more: usize) -> bool {
        self.keys.load(active);
        let bytes = active.key.room() + more;
        let is_yielding = active.has_had_turn && self.page.is_none();
        if let Some(share) = &active.share
            && share.bytes() >= bytes
            && !(is_yielding && share.is_wanted())
        {
            return true;
        }
        let Some(share) = self.shard().kind.room.try_take(Party::new(0, sort, bytes), bytes) else {
            return false;
        };
        active.take_share(share);
        true
    }

    /// Releases the key's memory, and then waits for as much as it needs. Keys that held memory while they
    /// wait could block each other.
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
        self.shard().owner.confirm(&self.lineage).await.map_err(|_| self.failure_reason())
    }

    async fn ask(&self, work: &Work, needed_reads: Vec<(Table, usize)>) -> Result<(), Reason> {
        let answers = self.read(needed_reads).await?;
        self.update(|active| {
            active.key.learn(work.call(), answers.into_iter());
            active.fit_share();
        });
        Ok(())
    }

    /// Reads rows of the key, and returns each table with its answer.
    pub(super) async fn read(
        &self,
        needed_reads: Vec<(Table, usize)>,
    ) -> Result<Vec<(Table, Option<Record>)>, Reason> {
        let tables: Vec<_> = needed_reads.iter().map(|(table, _)| table.clone()).collect();
        let found =
            self.shard().owner.read(&self.lineage, needed_reads).await.map_err(|_| self.failure_reason())?;
        let answers: Vec<_> = tables.into_iter().zip(found).collect();
        let is_load = |answer: &_| matches!(answer, (Table::State, None | Some(Record::State(_))));
        if answers.iter().any(is_load) {
            self.keys.common.loads.fetch_add(1, Relaxed);
        }
        Ok(answers)
    }
}

impl Active {
    pub(super) fn take_share(&mut self, share: Share) {
        self.share = Some(share);
        self.has_had_turn = false;
    }

    pub(super) fn is_share_wanted(&self) -> bool {
        self.share.as_ref().is_some_and(Share::is_wanted)
    }

    /// Takes more room if a turn has made the state larger.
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
