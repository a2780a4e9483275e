//! The errors of schedules. A *slot* is one time at which a schedule is due, and a *timetable* is the cron
//! expression or interval that defines the slots.

use crate::node::error::{ConfigError, HoldError, StartError};
use leasehold_core::{
    LeaseName, StoreError,
    schedule::{Slot, Timetable, TimetableError},
};
use std::time::Duration;

/// A schedule was not started, or a call on it failed.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ScheduleError {
    /// A setting is invalid. Nothing was sent to the store.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The cron expression, the time zone or the interval is invalid. Nothing was sent to the store.
    #[error("schedule {name}: {why}")]
    Timetable {
        /// The schedule.
        name: LeaseName,
        /// The reason.
        why: TimetableError,
    },
    /// Neither `cron` nor `every` was called, so the schedule has no timetable.
    #[error("schedule {name} has no slots: say when it is due, by `cron` or `every`")]
    NoSlots {
        /// The schedule.
        name: LeaseName,
    },
    /// [`run_slot`](super::ScheduleBuilder::run_slot) was called for a schedule that has a timetable.
    #[error(
        "schedule {name} has a timetable, {timetable}, so it cannot run single slots: choose another name, \
         or stop its replicas and remove it with `leasehold schedule remove`"
    )]
    HasTimetable {
        /// The schedule.
        name: LeaseName,
        /// The schedule's timetable.
        timetable: Timetable,
    },
    /// The requested slot is in the future. Slots run in order, so running it now would prevent all earlier
    /// slots from running.
    #[error(
        "slot {slot} of schedule {name} is still {} s in the future, according to the clock of this host",
        ahead.as_secs().max(1)
    )]
    Early {
        /// The schedule.
        name: LeaseName,
        /// The slot.
        slot: Slot,
        /// How far the slot is in the future.
        ahead: Duration,
    },
    /// The store has no such schedule.
    #[error("there is no schedule {name} in the store")]
    NotFound {
        /// The schedule.
        name: LeaseName,
    },
    /// `Missed::CatchUp` has a `max` outside of 1 to 1000.
    #[error("schedule {name} cannot catch up {max} slots at once: use 1 to 1000")]
    CatchUp {
        /// The schedule.
        name: LeaseName,
        /// The requested number.
        max: u32,
    },
    /// The node has ended, and cannot start a schedule.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The store failed. The error says whether the call may have changed the schedule or run the job.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The run did not begin or did not finish, for example because its lease was not acquired or was lost.
    #[error(transparent)]
    Hold(#[from] HoldError),
    /// The job ran at least once (for an earlier slot of a backfill, or in an earlier attempt), but the next
    /// run did not begin.
    #[error("the job has run, last for slot {last}, but the next run did not begin: {error}")]
    #[non_exhaustive]
    Incomplete {
        /// The slot of the last run.
        last: Slot,
        /// Why the next run did not begin.
        error: HoldError,
    },
}

leasehold_core::debug_as_message!(ScheduleError);

impl ScheduleError {
    /// Returns whether the call may have changed the schedule or run the job, at least in part. If not, it
    /// certainly did neither.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        match self {
            Self::Store(error) => error.is_unknown(),
            Self::Hold(error) => error.is_unknown(),
            Self::Incomplete { .. } => true,
            // The other errors are detected before the ledger is written or the job is called.
            _ => false,
        }
    }

    /// Adapts the error of a call that runs the job several times. `last_run` is the slot of the latest run,
    /// or `None` if there was none. After a run, the error must not claim that the call had no effect.
    pub(super) fn after_run_of(self, last_run: Option<Slot>) -> Self {
        match (self, last_run) {
            (Self::Store(error), Some(_)) => Self::Store(error.with_unknown(true)),
            (Self::Hold(error), Some(last)) if !error.is_unknown() => Self::Incomplete { last, error },
            (error, _) => error,
        }
    }
}
