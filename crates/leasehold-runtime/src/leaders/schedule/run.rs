//! [`Run`], the argument of a schedule's job.
//!
//! A *slot* is one time at which the schedule is due, and the *ledger* is the store's record of the runs.
//! Each run takes place in a *term*: one uninterrupted holding of the schedule's lease, under one fencing
//! token.

use crate::{observe::spans::SlotSpanFields, term::Term};
use leasehold_core::{
    Fence, Mark, NameError,
    internal::sync::lock,
    schedule::{Slot, SlotId},
};
use std::{
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// One attempt to run a slot, which is one time at which a schedule is due.
///
/// The job gets it as its argument. It names the [slot](Self::slot) and the [window](Self::since) to process,
/// and carries the [fencing token](Self::fence) for the job's writes.
#[derive(Debug, Clone)]
pub struct Run {
    pub(super) term: Term,
    pub(super) id: SlotId,
    pub(super) since: Slot,
    pub(super) attempt: u32,
    pub(super) late: Duration,
    pub(super) occasion: Occasion,
    pub(super) output: Output,
    /// Set if an exactly-once job found its slot already marked as committed, and so changed nothing.
    pub(super) found_mark: Arc<AtomicBool>,
    /// Set by [`decline_retry`](Self::decline_retry).
    pub(super) declines_retry: Arc<AtomicBool>,
}

/// The output that a job asks to keep. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Output(Arc<Mutex<String>>);

impl Output {
    /// Stores `text`, and returns the previous text.
    pub(super) fn replace(&self, text: String) -> String {
        std::mem::replace(&mut lock(&self.0), text)
    }
}

/// Hides the text, which may contain secrets.
impl fmt::Debug for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Output")
    }
}

/// Why a slot runs now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Occasion {
    /// The slot is due.
    Due,
    /// The slot was missed, or had to wait for another run, and is run late.
    CatchUp,
    /// [`Schedule::run_now`](super::Schedule::run_now) was called.
    ByHand,
    /// [`Schedule::backfill`](super::Schedule::backfill) was called.
    Backfill,
}

impl Run {
    /// Returns the schedule's name and the slot, which together identify the slot when marking it in a
    /// database.
    #[must_use]
    pub fn id(&self) -> SlotId {
        self.id.clone()
    }

    /// Returns the slot: the time at which the run was due, even if it runs late.
    #[must_use]
    pub const fn slot(&self) -> Slot {
        self.id.slot
    }

    /// Returns the start of this run's *window*. The run should process everything after this time, up to and
    /// including its own slot. For the first run, this is when the schedule began.
    ///
    /// If you select rows by their timestamps, move both ends back by more than the writers' longest
    /// transaction and the difference between the clocks. Otherwise no run reads a row that is stamped before
    /// the slot and committed after the query. Where you can, mark the processed rows instead.
    ///
    /// Later windows start at the last slot that succeeded, so they also cover slots that were skipped or
    /// given up. For example, if an hourly job succeeds at 01:00 and is given up at 02:00, the window of the
    /// 03:00 run starts at 01:00.
    ///
    /// In three cases, no later run covers the window of a failed slot:
    ///
    /// * The promise is [`AtMostOnce`](super::AtMostOnce), whose windows start at the last slot that began.
    /// * With [`Overlap::Allow`](super::Overlap::Allow), the slot is given up after the next slot has begun.
    /// * The slot fails because it was [already marked as committed](super::ExactlyOnce).
    #[must_use]
    pub const fn since(&self) -> Slot {
        self.since
    }

    /// Returns the number of this attempt to run the slot, from 1.
    #[must_use]
    pub const fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Returns how long after its slot this attempt began, by the clock of this host.
    #[must_use]
    pub const fn late(&self) -> Duration {
        self.late
    }

    /// Returns why the slot runs now.
    #[must_use]
    pub const fn occasion(&self) -> Occasion {
        self.occasion
    }

    /// Returns the fencing token, to be sent with every write. A repeated run has a higher one.
    #[must_use]
    pub fn fence(&self) -> Fence {
        self.term.fence()
    }

    /// Returns the key under which `resource` tracks the highest fencing token that it has accepted for this
    /// run's lease. This is unrelated to marking a slot as committed.
    ///
    /// Runs that [overlap](super::Overlap::Allow) hold different leases, whose tokens cannot be compared. All
    /// attempts of one slot hold the same lease. The resource therefore rejects an earlier attempt of this
    /// slot, but not a concurrent run of another slot.
    ///
    /// # Errors
    /// [`NameError`] if `resource` is not a valid name.
    pub fn mark(&self, resource: impl AsRef<str>) -> Result<Mark, NameError> {
        Mark::new(resource, self.term.name())
    }

    /// Keeps a text, such as the last lines of a log, in the ledger if this attempt fails. A later call
    /// replaces it.
    ///
    /// At most the last [1 KiB](super::FailedAttempt::MAX_OUTPUT_BYTES) is kept, and less if the ledger is
    /// full. Anyone who can read the store can read it, so leave secrets out.
    pub fn keep_output(&self, text: impl Into<String>) {
        self.output.replace(text.into());
    }

    /// Gives the slot up if this attempt fails, even if [`AtLeastOnce`](super::AtLeastOnce) has attempts left.
    /// A crash or an interruption is still repeated. This is no part of the schedule's definition, so replicas
    /// may differ in it.
    #[doc(hidden)]
    pub fn decline_retry(&self) {
        self.declines_retry.store(true, Ordering::Relaxed);
    }

    /// Returns the fields of this run's span.
    pub(super) fn span_fields(&self) -> SlotSpanFields<'_> {
        SlotSpanFields {
            id: &self.id,
            attempt: self.attempt,
            late: self.late,
            replica: self.term.replica(),
            fence: self.term.fence(),
            acquired_in: self.term.trace(),
        }
    }

    /// Returns the term of this run. Use it to check the lease, to learn whether the job is asked to stop,
    /// and to start tasks that end with the run.
    #[must_use]
    pub const fn term(&self) -> &Term {
        &self.term
    }
}
