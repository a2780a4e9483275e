//! The handle of a running schedule.

use super::{
    Occasion, Run, ScheduleError, ScheduleMsg,
    attempt::Settings,
    reading::{bounded_change, read},
};
use crate::{
    lease::Lease, lease_options::LeaseOptions, node::Node, observe::event::Happening, stopped::Stopped,
    term::Term,
};
use leasehold_core::{
    LeaseName,
    schedule::{Definition, Ledger, PastRun, Paused, Slot, SlotId, SlotOutcome, SlotReport},
};
use ractor::ActorRef;
use std::{convert::Infallible, ops::RangeInclusive, sync::Arc, time::Duration};

/// A running schedule. Dropping it stops it in the background, as [`Schedule::stop`] with 5 s does.
#[derive(Debug)]
#[must_use = "dropping it stops the schedule; keep it"]
pub struct Schedule {
    node: Node,
    settings: Arc<Settings>,
    options: LeaseOptions,
    actor: ActorRef<ScheduleMsg>,
}

/// How long the job of a dropped schedule may take to end.
const DROPPED_WITHIN: Duration = Duration::from_secs(5);
/// How much longer than `within` a stop may take, to join the job and to release the lease.
const ENDING: Duration = Duration::from_secs(10);

impl Schedule {
    pub(super) const fn new(
        node: Node,
        settings: Arc<Settings>,
        options: LeaseOptions,
        actor: ActorRef<ScheduleMsg>,
    ) -> Self {
        Self { node, settings, options, actor }
    }

    /// The name of the schedule.
    #[must_use]
    pub fn name(&self) -> &LeaseName {
        &self.settings.name
    }

    /// The definition that all replicas use now. It may come from another replica with a [newer
    /// revision](super::ScheduleBuilder::revision).
    ///
    /// # Errors
    /// [`ScheduleError::Store`]
    pub async fn definition(&self) -> Result<Definition, ScheduleError> {
        Ok(self.ledger().await?.definition)
    }

    /// The next `count` slots, the next one first.
    ///
    /// # Errors
    /// [`ScheduleError::Store`]
    pub async fn next(&self, count: usize) -> Result<Vec<Slot>, ScheduleError> {
        let timetable = self.ledger().await?.definition.timetable;
        let mut at = self.settings.now();
        let following = std::iter::from_fn(|| {
            at = timetable.next(at)?;
            Some(at)
        });
        Ok(following.take(count).collect())
    }

    /// The latest finished runs, at most ten, with the last one first. Skipped slots are not included; they are
    /// [events](crate::observe::Event).
    ///
    /// # Errors
    /// [`ScheduleError::Store`]
    pub async fn past(&self) -> Result<Vec<PastRun>, ScheduleError> {
        Ok(self.ledger().await?.past.into())
    }

    /// Why the schedule is paused, if it is.
    ///
    /// # Errors
    /// [`ScheduleError::Store`]
    pub async fn paused(&self) -> Result<Option<Paused>, ScheduleError> {
        Ok(self.ledger().await?.paused)
    }

    /// Pauses the schedule on all replicas, until any replica resumes it. The present run continues. Slots that fall due
    /// meanwhile are skipped.
    ///
    /// # Errors
    /// [`ScheduleError::Store`]
    pub async fn pause(&self, reason: &str) -> Result<(), ScheduleError> {
        let (by, now) = (self.node.replica(), self.settings.now());
        self.change(|ledger| ledger.pause(by, reason, now)).await
    }

    /// Resumes the schedule, from the next slot on.
    ///
    /// # Errors
    /// [`ScheduleError::Store`]
    pub async fn resume(&self) -> Result<(), ScheduleError> {
        let now = self.settings.now();
        self.change(|ledger| ledger.resume(now)).await
    }

    /// Runs the job once on this replica, as soon as no other run is in progress. The timetable is not changed: slots
    /// that are due are run too. If the job fails, it is not repeated. Dropping the future ends the job.
    ///
    /// # Errors
    /// [`ScheduleError::Hold`] if the lease was not acquired, or was lost. A failed job is not an error here: the
    /// result is [`SlotOutcome::Failed`].
    pub async fn run_now(&self) -> Result<SlotOutcome, ScheduleError> {
        let ledger = self.ledger().await?;
        self.run_by_hand(self.settings.now(), ledger.last_run, Occasion::ByHand).await
    }

    /// Runs all slots of a range on this replica, with the oldest first, even if they were run before. Each slot is
    /// tried once. Other runs may come between them. Dropping the future ends the backfill.
    ///
    /// An [`ExactlyOnce`](super::ExactlyOnce) job changes nothing if its slot is already marked.
    ///
    /// # Errors
    /// Like [`run_now`](Self::run_now), for the first slot that cannot be run.
    pub async fn backfill(
        &self,
        range: RangeInclusive<Slot>,
    ) -> Result<Vec<(Slot, SlotOutcome)>, ScheduleError> {
        let timetable = self.ledger().await?.definition.timetable;
        let (from, until) = range.into_inner();
        let before = from.plus(-1);
        let mut previous = timetable.latest(Slot::from_unix(i64::MIN), before).unwrap_or(before);
        let mut outcomes = Vec::new();
        let mut at = before;
        while let Some(slot) = timetable.next(at).filter(|slot| *slot <= until) {
            outcomes.push((slot, self.run_by_hand(slot, previous, Occasion::Backfill).await?));
            (previous, at) = (slot, slot);
        }
        Ok(outcomes)
    }

    async fn run_by_hand(
        &self,
        slot: Slot,
        since: Slot,
        occasion: Occasion,
    ) -> Result<SlotOutcome, ScheduleError> {
        let settings = self.settings.clone();
        let work = move |term: Term| async move {
            let id = SlotId { schedule: settings.name.clone(), slot };
            let late = slot.since(settings.ctx.wall_clock.time());
            let run = Run { term: term.clone(), id, since, attempt: 1, late, occasion };
            let outcome = settings.ctx.traces.slot_run(run.as_told(), settings.job.run(run.clone())).await;
            let report = SlotReport { slot, attempt: 1, outcome: outcome.clone(), is_open: false };
            settings.ctx.events.emit(&settings.name, Some(term.fence()), Happening::Slot(report));
            Ok::<_, Infallible>(outcome)
        };
        let lease = Lease::with(self.node.clone(), self.name().clone(), self.options.clone());
        Ok(lease.hold(work).await?.output)
    }

    async fn ledger(&self) -> Result<Ledger, ScheduleError> {
        Ok(Arc::unwrap_or_clone(read(&self.settings).await?.ledger))
    }

    async fn change(&self, change: impl FnMut(&mut Ledger) + Send) -> Result<(), ScheduleError> {
        let ledger = bounded_change(&self.settings, change).await?;
        let _ = self.actor.cast(ScheduleMsg::Changed(ledger));
        Ok(())
    }

    /// Ends the schedule on this replica. No further slot is begun. A running job has `within` to finish, and its
    /// lease is released after it has ended. The other replicas continue.
    ///
    /// This takes at most `within` and some seconds. The result is [`Stopped::Killed`] if the job has not ended by
    /// then, for example because it blocks its thread.
    pub async fn stop(self, within: Duration) -> Stopped {
        self.tell_to_stop(within);
        match self.actor.get_cell().wait(Some(within.saturating_add(ENDING))).await {
            Ok(()) => Stopped::Clean,
            Err(_) => Stopped::Killed,
        }
    }

    fn tell_to_stop(&self, within: Duration) {
        let by = self.node.replica().as_str().into();
        let _ = self.actor.cast(ScheduleMsg::Stop { within, by });
    }
}

impl Drop for Schedule {
    fn drop(&mut self) {
        // If the schedule was stopped before, the first request counts.
        self.tell_to_stop(DROPPED_WITHIN);
    }
}
