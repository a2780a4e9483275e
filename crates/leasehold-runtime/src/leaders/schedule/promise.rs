//! The delivery guarantees of a schedule. They are types, because each requires its own return value of the
//! job.
//!
//! A *slot* is one time at which the schedule is due. To *mark* a slot is to record that it has been run.

use super::run::Run;
use crate::term::worker::BoxError;
use leasehold_core::schedule::{Committed, Promise as StoredPromise};
use std::sync::atomic::Ordering::Relaxed;

/// The delivery guarantee for each slot of a schedule: [`AtMostOnce`], [`AtLeastOnce`] or [`ExactlyOnce`].
///
/// A process can crash between doing a job's work and *marking* the slot, that is, recording that it has run.
/// The guarantees differ in when the slot is marked: before the work, after it, or in the same transaction.
pub trait Promise: sealed::Sealed + Send + Sync + 'static {
    /// What a job returns when it has done its work.
    type Done: Send + 'static;

    /// Returns the promise as the ledger stores it.
    #[doc(hidden)]
    fn stated(&self) -> StoredPromise;

    /// Checks that the value that the job returned belongs to this run, and records in `run` whether the slot
    /// was already marked.
    #[doc(hidden)]
    fn check(run: &Run, done: Self::Done) -> Result<(), BoxError>;
}

mod sealed {
    #[allow(unnameable_types, reason = "other crates must not implement a sealed trait")]
    pub trait Sealed {}
    impl Sealed for super::AtMostOnce {}
    impl Sealed for super::AtLeastOnce {}
    impl Sealed for super::ExactlyOnce {}
}

/// The default number of attempts.
const DEFAULT_ATTEMPTS: u32 = 5;

/// Each slot is run once or not at all. The slot is marked before its run, so a crash or a failure skips it.
///
/// Use this for jobs that must not be repeated and may be left out: a reminder, a sample, a cache refresh.
#[derive(Debug, Clone, Copy, Default)]
pub struct AtMostOnce;

impl Promise for AtMostOnce {
    type Done = ();

    fn stated(&self) -> StoredPromise {
        StoredPromise::AtMostOnce
    }

    fn check(_: &Run, (): ()) -> Result<(), BoxError> {
        Ok(())
    }
}

/// Each slot is run until it succeeds or has used up its [attempts](Self::attempts).
///
/// The slot is marked after its run. After a crash, it is repeated at once, under a higher fencing token.
/// After a failure, it is repeated after a [growing pause](super::ScheduleBuilder::retry_pause).
///
/// Use this for jobs that must not be left out and can be repeated without harm: an import, a clean-up, a
/// report that replaces the last one.
#[derive(Debug, Clone, Copy)]
pub struct AtLeastOnce {
    attempts: u32,
}

impl AtLeastOnce {
    /// Creates the promise with a limit on the attempts per slot. Zero is treated as one. Default 5.
    #[must_use]
    pub const fn attempts(attempts: u32) -> Self {
        Self { attempts: if attempts == 0 { 1 } else { attempts } }
    }
}

impl Default for AtLeastOnce {
    fn default() -> Self {
        Self::attempts(DEFAULT_ATTEMPTS)
    }
}

impl Promise for AtLeastOnce {
    type Done = ();

    fn stated(&self) -> StoredPromise {
        StoredPromise::AtLeastOnce { attempts: self.attempts }
    }

    fn check(_: &Run, (): ()) -> Result<(), BoxError> {
        Ok(())
    }
}

/// Each slot is retried as with [`AtLeastOnce`], but its effect is committed only once.
///
/// The job marks the slot in the same transaction as its effect, and returns a [`Committed`] as proof. A
/// repeated run finds the mark, and changes nothing.
///
/// Use this for jobs that must be neither left out nor repeated, and that write to one database: invoices,
/// bookings. `leasehold::fence` has the marks for PostgreSQL and SQLite.
///
/// If the commit fails, the job should return the error and let the schedule retry. It should not repeat the
/// commit itself.
///
/// # If a slot is already marked
/// A slot fails if its *first* attempt finds an existing mark. The possible causes are:
///
/// * Another environment uses the same marks. This is the usual cause, and the job's effect is then missing
///   in this environment. Give each environment its own marks, and backfill as the error message describes.
/// * The store has lost data, or the job has repeated its own commit. No effect is missing in these cases.
///
/// Because the work may have been done, the slot is not retried, the failure never pauses the schedule, and
/// the next [window](Run::since) begins after the slot.
///
/// An existing mark does not fail a [backfill](super::Schedule::backfill). If a backfill covers slots that
/// the schedule has not caught up on yet, regular runs also accept existing marks, up to the last backfilled
/// slot.
///
/// Only a slot's first attempt can notice the mark of another environment, because a retry takes any mark for
/// its own. If you have run the job by hand since the previous slot, the window of the backfill includes the
/// time of that run.
#[derive(Debug, Clone, Copy)]
pub struct ExactlyOnce {
    attempts: u32,
}

impl ExactlyOnce {
    /// Creates the promise with a limit on the attempts per slot. Zero is treated as one. Default 5.
    #[must_use]
    pub const fn attempts(attempts: u32) -> Self {
        Self { attempts: if attempts == 0 { 1 } else { attempts } }
    }
}

impl Default for ExactlyOnce {
    fn default() -> Self {
        Self::attempts(DEFAULT_ATTEMPTS)
    }
}

impl Promise for ExactlyOnce {
    type Done = Committed;

    fn stated(&self) -> StoredPromise {
        StoredPromise::ExactlyOnce { attempts: self.attempts }
    }

    fn check(run: &Run, done: Committed) -> Result<(), BoxError> {
        let expected_id = run.id();
        let marked_id = done.id();
        if *marked_id == expected_id {
            run.found_mark.store(!done.is_new(), Relaxed);
            return Ok(());
        }
        Err(format!("the job should have marked {expected_id} in its transaction, but marked {marked_id}")
            .into())
    }
}
