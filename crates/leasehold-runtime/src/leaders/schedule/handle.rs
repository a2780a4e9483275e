//! [`Schedule`], the user's handle to the actor and the ledger of a schedule.
//!
//! The *ledger* is the store's record of which slots (due times) were run. All replicas share it, so methods
//! that use the ledger apply to all of them. Methods that message the actor apply only to this replica.

use super::{ScheduleError, message::ScheduleMsg, settings::Settings};
use crate::{
    locks::lease_options::LeaseOptions, node::Node, support::early_drop::EarlyDrop, term::stopped::Stopped,
};
use leasehold_core::{
    LeaseName, Verb,
    schedule::{Definition, FailedAttempt, Ledger, PastRun, Paused, Slot, SlotReport},
};
use ractor::{ActorRef, ActorStatus};
use std::{sync::Arc, time::Duration};

/// A handle to a schedule.
///
/// Dropping the handle [stops](Self::stop) the schedule on this replica in the background, and gives a
/// running job 5 s to finish. A handle from [`attach`](super::ScheduleBuilder::attach) runs no due slots, and
/// so has nothing to stop.
///
/// # Examples
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let node = leasehold::Node::connect("memory:").await?;
/// use leasehold::{BoxError, Stopped, schedule::AtMostOnce};
/// use std::time::Duration;
///
/// let cleanup = node
///     .schedule("cleanup", AtMostOnce)
///     .every(Duration::from_secs(3600))
///     .run(|_run| async { Ok::<_, BoxError>(()) })
///     .await?;
///
/// // A pause applies to all replicas.
/// cleanup.pause("database maintenance").await?;
/// assert!(cleanup.paused().await?.is_some());
/// cleanup.resume().await?;
///
/// // A stop applies only to this replica.
/// assert_eq!(cleanup.stop(Duration::from_secs(10)).await, Stopped::Clean);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping it stops the schedule; keep it"]
pub struct Schedule {
    pub(super) node: Node,
    pub(super) settings: Arc<Settings>,
    pub(super) options: LeaseOptions,
    /// How long a manual run waits for the lease; `None` for no limit.
    pub(super) wait: Option<Duration>,
    /// The actor that runs the slots; `None` for a handle from `attach`.
    pub(super) actor: Option<ActorRef<ScheduleMsg>>,
    /// Warns if the handle is dropped right after the start, which is probably a mistake.
    pub(super) early_drop: EarlyDrop,
}

/// How long the job of a dropped schedule may take to end.
const DROP_TIMEOUT: Duration = Duration::from_secs(5);
/// How much longer than `within` a stop may take, to join the job and to release the lease.
const STOP_MARGIN: Duration = Duration::from_secs(10);

impl Schedule {
    /// Returns the name of the schedule.
    #[must_use]
    pub fn name(&self) -> &LeaseName {
        &self.settings.name
    }

    /// Returns the definition that all replicas use now. It may come from another replica with a [newer
    /// revision](super::ScheduleBuilder::revision).
    ///
    /// # Errors
    /// [`ScheduleError::Store`]
    pub async fn definition(&self) -> Result<Definition, ScheduleError> {
        Ok(self.ledger().await?.definition)
    }

    /// Returns up to `count` upcoming slots of the timetable, earliest first, even if the schedule is paused.
    ///
    /// # Errors
    /// [`ScheduleError::Store`]
    pub async fn next(&self, count: usize) -> Result<Vec<Slot>, ScheduleError> {
        let timetable = self.ledger().await?.definition.timetable;
        Ok(timetable.after(self.settings.now()).take(count).collect())
    }

    /// Returns the latest finished runs, at most ten, newest first. If the last ten all failed, the oldest is
    /// replaced by the most recent success. Slots that the timetable's rules skip are not included; they are
    /// [events](crate::observe::Event).
    ///
    /// # Errors
    /// [`ScheduleError::Store`]
    pub async fn past(&self) -> Result<Vec<PastRun>, ScheduleError> {
        Ok(self.ledger().await?.finished().cloned().collect())
    }

    /// Returns the attempts that failed or crashed, newest first. The list covers unfinished slots and the
    /// [latest runs](Self::past).
    ///
    /// A ledger is limited to 4 KiB. That is enough for ten runs, the five attempts of one slot, and the
    /// latest [output](super::Run::keep_output). Older attempts and output are kept while there is room.
    ///
    /// # Errors
    /// [`ScheduleError::Store`]
    pub async fn failed_attempts(&self) -> Result<Vec<FailedAttempt>, ScheduleError> {
        let ledger = self.ledger().await?;
        Ok(ledger.past.iter().flat_map(|run| ledger.failed_attempts(run)).collect())
    }

    /// Returns why the schedule is paused, if it is.
    ///
    /// # Errors
    /// [`ScheduleError::Store`]
    pub async fn paused(&self) -> Result<Option<Paused>, ScheduleError> {
        Ok(self.ledger().await?.paused)
    }

    /// Pauses the schedule on all replicas, until any replica resumes it.
    ///
    /// * A run in progress continues.
    /// * Slots that are waiting for their first attempt, or that fall due during the pause, are skipped.
    /// * A pending retry is kept until the schedule resumes.
    ///
    /// # Errors
    /// [`ScheduleError::Store`]
    pub async fn pause(&self, reason: &str) -> Result<(), ScheduleError> {
        let pause = |ledger: &mut Ledger, now| {
            ledger.pause(self.node.replica(), reason, now);
            Vec::new()
        };
        self.change(pause).await
    }

    /// Resumes the schedule, starting with the next slot. Other replicas notice a pending retry within a
    /// minute.
    ///
    /// # Errors
    /// [`ScheduleError::Store`]
    pub async fn resume(&self) -> Result<(), ScheduleError> {
        self.change(Ledger::unpause).await
    }

    /// Reads the ledger. If the store has none, returns the one that this replica would create.
    pub(super) async fn ledger(&self) -> Result<Ledger, ScheduleError> {
        match self.settings.read().await? {
            Some(stored) => Ok(Arc::unwrap_or_clone(stored.ledger)),
            None => Ok(self.settings.fallback_ledger()),
        }
    }

    /// Applies `edit` to the ledger without taking the lease, and passes the result on to the actor.
    async fn change(
        &self,
        mut edit: impl FnMut(&mut Ledger, Slot) -> Vec<SlotReport> + Send,
    ) -> Result<(), ScheduleError> {
        let request = self.settings.change(None, None, |ledger, now| ((), edit(ledger, now)));
        let ((), ledger) = self.settings.with_timeout(Verb::WriteSchedule, request).await?;
        self.send(ScheduleMsg::Changed(ledger));
        Ok(())
    }

    /// Sends a message to the actor. Does nothing if there is no actor, or if it has stopped.
    pub(super) fn send(&self, message: ScheduleMsg) {
        if let Some(actor) = &self.actor {
            let _ = actor.cast(message);
        }
    }

    /// Begins no further slot on this replica, and waits until its running slots have ended and their
    /// outcomes are recorded. The jobs are not asked to stop, and their leases are renewed. To limit the
    /// wait, wrap this call in a timeout, and then call [`stop`](Self::stop).
    pub async fn drain(&self) {
        self.send_and_wait(ScheduleMsg::Drain).await;
    }

    /// [Drains](Self::drain) the schedule, and records that its job was removed on purpose, for example by a
    /// configuration change.
    ///
    /// Replicas that still have the schedule keep running it. If there are none, the schedule is not reported
    /// as overdue. If it is started again later, the slots since the retirement are not run. A pending retry
    /// is kept.
    ///
    /// The retirement is recorded in the ledger. If the store fails, a warning is logged, and the node tries
    /// again in the background. If the node ends before a retry succeeds, the slots count as missed.
    pub async fn retire(&self) {
        self.send_and_wait(ScheduleMsg::Retire).await;
    }

    /// Sends a message that ends the actor, and waits until it has stopped.
    async fn send_and_wait(&self, message: ScheduleMsg) {
        self.send(message);
        if let Some(actor) = &self.actor {
            // The wait can fail only by timing out, and it has no timeout.
            let _ = actor.get_cell().wait(None).await;
        }
    }

    /// [Drains](Self::drain) the schedule on this replica, and then removes its ledger, with the history,
    /// from the store. Stop the other replicas first: one that still has the schedule restores the ledger.
    ///
    /// # Errors
    /// [`ScheduleError::Store`]
    pub async fn remove(self) -> Result<(), ScheduleError> {
        self.drain().await;
        let store = self.settings.ctx.store.shared();
        self.settings.with_timeout(Verb::WriteSchedule, store.remove_ledger(self.name())).await?;
        Ok(())
    }

    /// Ends the schedule on this replica. No further slot is begun. A running job has `within` to finish, and
    /// its lease is released after it has ended. The other replicas continue.
    ///
    /// This takes at most `within` plus 10 s. The result is [`Stopped::Killed`] if the job has not
    /// ended by then, for example because it blocks its thread.
    pub async fn stop(mut self, within: Duration) -> Stopped {
        self.early_drop = EarlyDrop::ALLOWED;
        self.request_stop(within);
        let Some(actor) = &self.actor else { return Stopped::Clean };
        match actor.get_cell().wait(Some(within.saturating_add(STOP_MARGIN))).await {
            Ok(()) => Stopped::Clean,
            Err(_) => Stopped::Killed,
        }
    }

    /// Asks the actor to stop, without waiting for it.
    fn request_stop(&self, within: Duration) {
        let by = self.node.replica().as_str().into();
        self.send(ScheduleMsg::Stop { within, by });
    }
}

impl Drop for Schedule {
    fn drop(&mut self) {
        // A node that shuts down stops its schedules itself, with its own deadline.
        if self.node.is_shutting_down() {
            return;
        }
        let is_running = self.actor.as_ref().is_some_and(|actor| actor.get_status() < ActorStatus::Stopping);
        if is_running {
            self.early_drop.warn_if_early("schedule", &self.settings.name);
        }
        // The actor heeds only the first request, so this does not shorten an earlier `stop`.
        self.request_stop(DROP_TIMEOUT);
    }
}
