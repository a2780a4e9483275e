//! Makes room for a turn before its handler runs: reserves memory for the key, reads its state and receipts,
//! and gets a permit for each poll of the handler.
//!
//! The functions loop, because waiting for one precondition can invalidate another.
//!
//! A *turn* is one run of a handler, and a *receipt* is the stored reply of an earlier attempt of a call. A
//! call is *parked* while its caller has too many unread replies. A *suspect* is stored work that may have
//! crashed a process.

use super::{Driver, Work};
use crate::{
    commit::{
        WorkClass,
        budget::{NO_OWNER, Party, Reservation},
    },
    database::{Record, Table},
    key::{ActiveKey, machine::Ending, pacer::Lane},
    shard::{Step, Suspect},
};
use bytes::Bytes;
use leasehold_core::{backoff::Backoff, internal::link::backoff};
use leasehold_service::Reason;
use std::{sync::atomic::Ordering::Relaxed, time::Duration};
use tokio::time::sleep;

/// The first pause of a parked call. A caller that reads its replies has caught up after about this time.
const SHORTEST_PARKED_PAUSE: Duration = Duration::from_millis(5);
/// The longest pause of a parked call. It bounds the delay once the caller resumes reading replies. Until
/// then, each of the caller's keys wakes five times a second.
const LONGEST_PARKED_PAUSE: Duration = Duration::from_millis(200);

/// The permission to poll a handler once. One poll is called a *step*.
pub(super) struct PollPermit {
    /// The memory for the commit of the turn, if this is its last step.
    pub(super) reservation: Reservation,
    /// While this lives, a crash counts against the suspect.
    _step: Option<Step>,
}

/// A turn that is ready to run.
pub(super) struct PreparedTurn {
    /// How the turn ends, if its handler is not to run. That is rare, so the box keeps the future of each
    /// turn small.
    pub(super) ending: Option<Box<Ending>>,
    pub(super) permit: PollPermit,
}

/// What a key still needs for a turn.
enum Need {
    /// A reservation of memory, which is not available right now.
    Memory,
    /// The tables to read, each with its byte limit.
    Reads(Vec<(Table, usize)>),
    /// The key has its memory, and has read all that the turn needs.
    Nothing {
        /// The earlier answer, if this is a retry of a call that has already run.
        repetition: Option<Result<Bytes, Reason>>,
        state_bytes: usize,
    },
}

impl PollPermit {
    pub(super) fn into_reservation(self) -> Reservation {
        self.reservation
    }
}

/// The backoff with which a parked call polls whether its caller has read its replies. Notifying it of each
/// reply instead would slow down the callers that keep up.
pub(super) fn parked_pauses() -> Backoff {
    backoff(SHORTEST_PARKED_PAUSE, LONGEST_PARKED_PAUSE)
}

pub(super) fn is_parked(work: &Work) -> bool {
    work.call().is_some_and(|call| call.is_parked())
}

impl Driver {
    /// Waits for all that a turn needs before its first step. Returns `None` if the call is parked, or the
    /// memory for a row is not available.
    ///
    /// A `suspect` is also [judged](Self::judge), which may commit a later due time for it.
    pub(super) async fn prepare(
        &self,
        work: &Work,
        suspect: Option<&Suspect>,
    ) -> Result<Option<PreparedTurn>, Reason> {
        let mut ending;
        let state_bytes = loop {
            match self.update(|active| self.reserve_and_assess(active, work)) {
                Need::Nothing { repetition, state_bytes } => {
                    ending = repetition.map(|answer| Box::new(Ending::Repeated(answer)));
                    break state_bytes;
                }
                Need::Reads(needed_reads) => Box::pin(self.read_into_machine(work, needed_reads)).await?,
                Need::Memory if work.call().is_some() => Box::pin(self.wait_for_memory()).await?,
                // A row does not wait here, which would block the key's calls. It comes again in a later
                // page.
                Need::Memory => {
                    Box::pin(self.release_memory()).await?;
                    return Ok(None);
                }
            }
        };
        if let Work::Row(row) = work
            && let Some(suspect) = suspect
        {
            ending = Box::pin(self.judge(row, suspect)).await?.map(Box::new);
        }
        // A suspect cannot cause a crash if its handler does not run, so it need not be tracked.
        let suspect = if ending.is_none() { suspect } else { None };
        let lane = self.keys.common.first_steps.lane(state_bytes);
        let health = &self.shard().kind.backend.health;
        loop {
            // A call waits out an outage here. Its handler has not run yet, so if it times out, its caller
            // can be told the cause, and that the call has had no effect.
            health.until_up().await;
            let permit = self.acquire_permit(state_bytes, lane, suspect).await;
            if health.is_down() {
                continue;
            }
            if is_parked(work) {
                return Ok(None);
            }
            return Ok(Some(PreparedTurn { ending, permit }));
        }
    }

    /// Reserves the memory for a turn if that is free, and says what else the key needs.
    fn reserve_and_assess(&self, active: &mut ActiveKey, work: &Work) -> Need {
        let class = match (work, &self.page) {
            (Work::Row(_), Some(page)) => page.ticket.class,
            _ => WorkClass::Call,
        };
        let is_reserved = self.try_reserve(active, class, 0);
        if !is_reserved {
            return Need::Memory;
        }
        let needed_reads = active.machine.needed_reads(work.call());
        if !needed_reads.is_empty() {
            return Need::Reads(needed_reads);
        }
        let repetition = work.call().and_then(|call| active.machine.repetition(call));
        Need::Nothing { repetition, state_bytes: active.machine.state_bytes() }
    }

    /// Waits for the permit for a further step. A turn that has begun cannot go back into its queue, so it
    /// waits while its call is parked.
    pub(super) async fn later_permit(
        &self,
        work: &Work,
        state_bytes: usize,
        lane: &Lane,
        suspect: Option<&Suspect>,
    ) -> PollPermit {
        let mut pauses = None;
        loop {
            while is_parked(work) {
                let time = pauses.get_or_insert_with(parked_pauses).next_delay();
                sleep(time).await;
            }
            let permit = self.acquire_permit(state_bytes, lane, suspect).await;
            if !is_parked(work) {
                return permit;
            }
        }
    }

    /// Reserves memory for the commit, and waits until the pacer's `lane` admits another step. For a
    /// `suspect`, it also waits until the step is recorded, so that a crash in the step counts against it.
    async fn acquire_permit(&self, state_bytes: usize, lane: &Lane, suspect: Option<&Suspect>) -> PollPermit {
        loop {
            let reservation = self.shard().owner.reserve(self.lineage.class, state_bytes).await;
            lane.ready().await;
            let step = if let Some(suspect) = suspect { Box::pin(suspect.step()).await } else { None };
            // During these waits, other turns may have exceeded the budget. If so, release everything and
            // queue again.
            if !reservation.is_overdrawn() {
                return PollPermit { reservation, _step: step };
            }
        }
    }

    /// Loads the key's state from the cache if it is there, and tries to reserve the memory that the key
    /// needs plus `extra_bytes`. Returns whether the key has that memory. Never waits.
    ///
    /// For fairness, a key that has had a turn cannot reuse its reservation while other keys wait for memory,
    /// unless its page is still open.
    pub(super) fn try_reserve(&self, active: &mut ActiveKey, class: WorkClass, extra_bytes: usize) -> bool {
        self.keys.load(active);
        let bytes = active.machine.memory_needed() + extra_bytes;
        let may_yield = active.has_had_turn && self.page.is_none();
        if let Some(reservation) = &active.reservation
            && reservation.bytes() >= bytes
        {
            let must_yield = may_yield && reservation.has_waiters();
            if !must_yield {
                return true;
            }
        }
        let Some(reservation) = self.shard().kind.budget.try_take(Party::new(NO_OWNER, class, bytes), bytes)
        else {
            return false;
        };
        active.set_reservation(reservation);
        true
    }

    /// Releases the key's memory, and then waits for as much as it needs. Holding memory while waiting for
    /// more could deadlock with other keys.
    async fn wait_for_memory(&self) -> Result<(), Reason> {
        let bytes = self.release_memory().await?;
        let reservation =
            self.shard().kind.budget.take(Party::new(NO_OWNER, WorkClass::Call, bytes), bytes).await;
        self.update(|active| active.set_reservation(reservation));
        Ok(())
    }

    /// Waits for the key's pending commits, moves its state to the cache, and releases its reservation.
    /// Returns how many bytes the key needs to continue.
    pub(super) async fn release_memory(&self) -> Result<usize, Reason> {
        if !self.update(|active| active.machine.is_settled()) {
            self.settle().await?;
        }
        Ok(self.update(|active| {
            self.keys.unload(active);
            active.machine.memory_needed()
        }))
    }

    /// Waits until the commits of all submitted turns have ended.
    pub(super) async fn settle(&self) -> Result<(), Reason> {
        self.shard().owner.confirm(&self.lineage).await.map_err(|_| self.failure_reason())
    }

    async fn read_into_machine(&self, work: &Work, needed_reads: Vec<(Table, usize)>) -> Result<(), Reason> {
        let answers = self.read(needed_reads).await?;
        self.update(|active| {
            active.machine.learn(work.call(), answers.into_iter());
            active.shrink_reservation();
        });
        Ok(())
    }

    /// Reads records of the key, and returns each table with its answer. A completed read of the state is
    /// counted in the cache's metrics.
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

impl ActiveKey {
    /// Replaces the reservation. The key may use the new one for a turn before it must yield to other keys.
    pub(super) fn set_reservation(&mut self, reservation: Reservation) {
        self.reservation = Some(reservation);
        self.has_had_turn = false;
    }

    /// Whether others are waiting for memory that this key holds.
    pub(super) fn has_memory_waiters(&self) -> bool {
        self.reservation.as_ref().is_some_and(Reservation::has_waiters)
    }

    /// Grows the reservation if a turn has made the state larger.
    pub(super) fn grow_reservation(&mut self) {
        if let Some(reservation) = &mut self.reservation {
            reservation.resize(reservation.bytes().max(self.machine.memory_needed()));
        }
    }

    /// Shrinks the reservation to what the key needs, after a read or at the end of a page.
    pub(super) fn shrink_reservation(&mut self) {
        if let Some(reservation) = &mut self.reservation {
            reservation.resize(reservation.bytes().min(self.machine.memory_needed()));
        }
    }
}
