//! The outcomes of slots and of their attempts, as they are reported and kept in a ledger's history. A *slot*
//! is one time at which a schedule is due, and the *ledger* is the schedule's stored state.

use super::Slot;
use crate::{Fence, ReplicaId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The outcome of a slot, or of one attempt to run it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SlotOutcome {
    /// The job succeeded.
    Done,
    /// The job returned an error, panicked or took too long. Contains the message. In a ledger, a reference to
    /// the replica's log stands in for the job's own text, unless the node has `keep_errors`.
    Failed(Arc<str>),
    /// The job's process ended, or lost the lease, before the job had finished.
    Crashed,
    /// The job was asked to stop, because its replica is shutting down, and did not finish. This is also the
    /// outcome of a job that was not called, because its lease was lost after the slot was claimed.
    Interrupted,
    /// The slot was not run.
    Skipped(Skipped),
}

/// Why a slot was not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Skipped {
    /// No replica could run the slot in time.
    Missed,
    /// Another slot was being run.
    Overlap,
    /// The schedule was paused.
    Paused,
}

impl SlotOutcome {
    pub(super) const MISSED: Self = Self::Skipped(Skipped::Missed);

    /// Returns the outcome's name, as used in events and metrics.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Failed(_) => "failed",
            Self::Crashed => "crashed",
            Self::Interrupted => "interrupted",
            Self::Skipped(Skipped::Missed) => "missed",
            Self::Skipped(Skipped::Overlap) => "skipped-overlap",
            Self::Skipped(Skipped::Paused) => "skipped-paused",
        }
    }
}

/// A [`SlotOutcome`] with the slot and attempt that it belongs to. Each outcome is reported once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotReport {
    /// The slot.
    pub slot: Slot,
    /// The number of the attempt, from 1; 0 if the slot was skipped.
    pub attempt: u32,
    /// The outcome.
    pub outcome: SlotOutcome,
    /// Whether the slot will be retried.
    pub is_open: bool,
}

/// An entry in a ledger's history: a finished run, an unsuccessful attempt, or a skipped slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastRun {
    /// The slot.
    pub slot: Slot,
    /// The outcome.
    pub outcome: SlotOutcome,
    /// The number of attempts; 0 if the slot was skipped.
    pub attempts: u32,
    /// The replica that ran the slot last, or that recorded it as skipped.
    pub replica: ReplicaId,
    /// The fencing token of the last attempt, if there was one. A [manual run](Self::is_manual) has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<Fence>,
    /// When the run ended, by that replica's clock.
    pub ended: Slot,
}

impl PastRun {
    /// Returns whether an operator asked for this run.
    #[must_use]
    pub const fn is_manual(&self) -> bool {
        self.fence.is_none() && self.attempts > 0
    }

    /// Creates the history entry for a slot that was not run. `by` is the replica that recorded it.
    pub(super) fn skipped(slot: Slot, why: Skipped, by: &ReplicaId, ended: Slot) -> Self {
        Self {
            slot,
            outcome: SlotOutcome::Skipped(why),
            attempts: 0,
            replica: by.clone(),
            fence: None,
            ended,
        }
    }

    /// Returns whether the run failed or crashed. An interruption is not a failure.
    pub(super) const fn has_failed(&self) -> bool {
        matches!(self.outcome, SlotOutcome::Failed(_) | SlotOutcome::Crashed)
    }

    /// Returns whether both runs belong to the same slot. A manual run matches no other run.
    pub(super) fn is_same_slot(&self, other: &Self) -> bool {
        self.slot == other.slot && !self.is_manual() && !other.is_manual()
    }
}

/// An attempt that failed or crashed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedAttempt {
    /// The state of the run after this attempt, so `attempts` is the number of the attempt. After a crash,
    /// `ended` is when another replica noticed it, and `replica` is `unknown` if the store no longer knew the
    /// holder.
    pub run: PastRun,
    /// The tail of the output that the job recorded. `None` if there was none, or if it was dropped to fit
    /// the ledger's size limit.
    pub output: Option<Arc<str>>,
}

impl FailedAttempt {
    /// The maximum size of the output kept for one attempt.
    pub const MAX_OUTPUT_BYTES: usize = 1_024;
}
