//! The result of `leasehold handoff`, which asks the leader of a lease to pass it to a successor.

use crate::exit::Exit;
use leasehold::Predecessor;
use leasehold_core::{Claim, LeaseRecord, handoff::To, internal::handoff::request::News};
use serde::Serialize;

/// The last line of `--json`.
#[derive(Serialize)]
pub(super) struct Report {
    /// The leader's final step, or an equivalent that was built locally if the leader sent none.
    #[serde(flatten)]
    pub(super) news: News,
    pub(super) outcome: Verdict,
    /// Whether the leader may have received the request. Set only if the store failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) may_have_happened: Option<bool>,
}

/// The outcome of a requested handoff.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Verdict {
    /// The requested successor leads.
    HandedOver,
    /// The successor holds the lease, but its worker is not known to have started.
    Unconfirmed,
    /// A new term has begun, but not as a result of the requested handoff.
    TakenOver,
    /// The old leader still leads.
    Kept,
    /// No replica holds the lease.
    Vacated,
    /// This command failed before it learned the outcome, for example because the store was unreachable.
    Unknown,
}

impl Verdict {
    /// Infers the outcome from the lease record. The holder of `old_claim` was asked to hand the lease
    /// to the successor that `to` selects.
    pub(super) fn of(record: &LeaseRecord, old_claim: &Claim, to: &To) -> Self {
        let Some(claim) = record.claim() else { return Self::Vacated };
        if claim == old_claim {
            return Self::Kept;
        }
        let is_requested_successor = match to {
            To::Replica(successor) => claim.replica == *successor,
            To::Anyone => claim.replica != old_claim.replica,
        };
        match &record.predecessor {
            Predecessor::HandedOff(ended) if ended.fence == old_claim.fence && is_requested_successor => {
                Self::HandedOver
            }
            _ => Self::TakenOver,
        }
    }

    /// Returns the name of the final step for this outcome, as [`News::step`] has it.
    pub(super) const fn step(self) -> &'static str {
        match self {
            Self::HandedOver | Self::Unconfirmed => "done",
            Self::Kept => "aborted",
            Self::TakenOver | Self::Vacated => "vacated",
            Self::Unknown => "unknown",
        }
    }

    /// Returns the exit status for this outcome. `Exit::Vacated` means that the old term has ended,
    /// but the requested successor is not known to be running.
    pub(super) const fn exit(self) -> Exit {
        match self {
            Self::HandedOver => Exit::Done,
            Self::Kept => Exit::Aborted,
            Self::Unconfirmed | Self::TakenOver | Self::Vacated => Exit::Vacated,
            Self::Unknown => Exit::Unreachable,
        }
    }
}
