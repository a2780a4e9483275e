//! What the job of a schedule receives.

use crate::{observe::telemetry::SlotTry, term::Term};
use leasehold_core::{
    Fence,
    schedule::{Slot, SlotId},
};
use std::time::Duration;

/// One attempt to run a slot.
#[derive(Debug, Clone)]
pub struct Run {
    pub(super) term: Term,
    pub(super) id: SlotId,
    pub(super) since: Slot,
    pub(super) attempt: u32,
    pub(super) late: Duration,
    pub(super) occasion: Occasion,
}

/// Why a slot runs now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Occasion {
    /// It is due.
    Due,
    /// It was missed, or had to wait for another run, and is run late.
    CatchUp,
    /// [`Schedule::run_now`](super::Schedule::run_now) was called.
    ByHand,
    /// [`Schedule::backfill`](super::Schedule::backfill) was called.
    Backfill,
}

impl Run {
    /// The names of the schedule and of the slot, to mark the slot in a database.
    #[must_use]
    pub fn id(&self) -> SlotId {
        self.id.clone()
    }

    /// The slot. It is the time at which the run was due, even if it runs late.
    #[must_use]
    pub const fn slot(&self) -> Slot {
        self.id.slot
    }

    /// The slot that was run before this one. This run is for everything that happened after it, up to and including
    /// its own slot. So skipped slots leave no gap. For the first run, this is when the schedule began.
    #[must_use]
    pub const fn since(&self) -> Slot {
        self.since
    }

    /// The number of this attempt to run the slot, from 1.
    #[must_use]
    pub const fn attempt(&self) -> u32 {
        self.attempt
    }

    /// How long after its slot this attempt began, by the clock of this host.
    #[must_use]
    pub const fn late(&self) -> Duration {
        self.late
    }

    /// Why the slot runs now.
    #[must_use]
    pub const fn occasion(&self) -> Occasion {
        self.occasion
    }

    /// The fence token, to be sent with every write. A repeated run has a higher one.
    #[must_use]
    pub fn fence(&self) -> Fence {
        self.term.fence()
    }

    /// The fields of its span.
    pub(super) fn as_told(&self) -> SlotTry<'_> {
        SlotTry {
            id: &self.id,
            attempt: self.attempt,
            late: self.late,
            replica: self.term.replica(),
            fence: self.term.fence(),
            acquired_in: self.term.trace(),
        }
    }

    /// The term of this run. Use it to check the lease, to learn whether the job is asked to stop, and to start tasks
    /// that end with the run.
    #[must_use]
    pub const fn term(&self) -> &Term {
        &self.term
    }
}
