//! The events that the program writes. Their names and fields are stable.
//!
//! A *term* is the time for which one replica holds a lease, and a *claim* is the store's record of that. A
//! *slot* is one time at which a schedule is due.

use leasehold::{Predecessor, observe::Happening, schedule::SlotOutcome};
use leasehold_core::internal::handoff::request::News;
use serde::Serialize;
use std::{borrow::Cow, time::Duration};

/// An event. In JSON, the `event` field holds the name of the variant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Event {
    /// The replica has started to compete for the lease.
    Campaigning,
    /// The replica holds the lease.
    Acquired {
        /// How the previous term ended.
        predecessor: Past,
        /// How long the replica waited for the lease. Only the holder reports this.
        #[serde(skip_serializing_if = "Option::is_none")]
        waited_ms: Option<u64>,
        /// How long the holder may rely on the lease without a renewal. Only the holder reports this.
        #[serde(skip_serializing_if = "Option::is_none")]
        trusted_ms: Option<u64>,
    },
    /// A renewal did not succeed; the lease is still held.
    Jeopardy {
        /// Why the renewal failed.
        cause: String,
        /// How much longer the holder may rely on the lease.
        remaining_ms: u64,
    },
    /// A renewal succeeded.
    Renewed {
        /// How much longer the holder may rely on the lease.
        remaining_ms: u64,
    },
    /// The store reported a remaining time that does not fit the ttl.
    ClockAnomaly {
        /// The requested ttl.
        asked_ms: u64,
        /// The remaining time that the store reported.
        remaining_ms: u64,
    },
    /// The lease was lost involuntarily.
    Lost {
        /// Why the lease was lost.
        cause: String,
    },
    /// The command was asked to end.
    Quiescing {
        /// The replica, or the part of this process, that asked.
        by: String,
        /// The reason that was given.
        reason: String,
    },
    /// The command and all of its group have ended.
    WorkerEnded {
        /// One of `finished`, `failed`, `not-started` and `killed`.
        outcome: &'static str,
        /// The command's exit status, 128+n for signal n, where it is known.
        #[serde(skip_serializing_if = "Option::is_none")]
        status: Option<u8>,
    },
    /// Work that was killed has not ended yet.
    Overrun {
        /// How long the replica has waited for the work to end.
        waited_ms: u64,
    },
    /// The lease was released.
    Released {
        /// The replica for which the lease is reserved.
        #[serde(skip_serializing_if = "Option::is_none")]
        successor: Option<String>,
    },
    /// A step of a handoff, on this replica.
    Handoff {
        /// The id of the handoff, which is the same on both replicas.
        id: String,
        /// The name of the step.
        step: Cow<'static, str>,
        /// The other replica involved in this step, if any.
        #[serde(skip_serializing_if = "Option::is_none")]
        to: Option<String>,
        /// Details, for people to read.
        #[serde(skip_serializing_if = "Option::is_none")]
        why: Option<String>,
        /// The time since this replica was asked.
        elapsed_ms: u64,
        /// After a successful handoff: the time without a leader, in microseconds.
        #[serde(skip_serializing_if = "Option::is_none")]
        gap_us: Option<u64>,
    },
    /// Nobody holds the lease.
    Vacant {
        /// How the last term ended.
        predecessor: Past,
    },
    /// A claim was ended by force.
    Forced {
        /// The replica that ended it.
        by: String,
        /// The reason that was given.
        reason: String,
    },
    /// Leadership is changing unusually often.
    Flapping {
        /// How many terms began in the window.
        changes: usize,
        /// The length of the window.
        within_ms: u64,
        /// The most common way in which the preceding terms ended. The values are those of [`Past::fate`].
        cause: &'static str,
    },
    /// A range of slots was skipped. When more than a thousand slots are due at once, this event replaces the
    /// individual events of the older ones.
    SlotsSkipped {
        /// The first slot, in RFC 3339.
        first: String,
        /// The last slot.
        last: String,
        /// The number of slots.
        count: u64,
        /// Why they were skipped, with the same values as for a single slot.
        outcome: &'static str,
    },
    /// A slot of a schedule was attempted or skipped.
    Slot {
        /// The slot, in RFC 3339.
        slot: String,
        /// `done`, `failed`, `crashed`, `interrupted`, `missed`, `skipped-overlap`, `skipped-paused`.
        outcome: &'static str,
        /// The number of the attempt, from 1; 0 if the slot was skipped.
        attempt: u32,
        /// The job's error.
        #[serde(skip_serializing_if = "Option::is_none")]
        why: Option<String>,
        /// Whether it will be tried again.
        again: bool,
    },
    /// A fencing token was refused.
    StaleRefused {
        /// The resource that refused it.
        resource: String,
        /// The token.
        presented: u64,
        /// The highest token seen.
        highest: u64,
    },
}

/// How the previous term ended, and its fencing token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Past {
    /// How the term ended: `released`, `handed-off`, `expired`, `crashed` or `forced`. It is `none` if there
    /// was no term before.
    pub fate: &'static str,
    /// The fencing token of that term, or `None` if there was no term before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<u64>,
}

impl From<&Predecessor> for Past {
    fn from(predecessor: &Predecessor) -> Self {
        Self {
            fate: predecessor.end_reason().as_str(),
            fence: predecessor.fence().map(leasehold::Fence::get),
        }
    }
}

/// Converts a leader's message about a handoff.
impl From<News> for Event {
    fn from(News { handoff, step, to, why, elapsed_ms, gap_us, .. }: News) -> Self {
        Self::Handoff { id: handoff, step: step.into(), to, why, elapsed_ms, gap_us }
    }
}

impl Event {
    /// Converts an event of the library. Returns `None` if it has no counterpart here.
    pub(crate) fn from_happening(happening: &Happening) -> Option<Self> {
        Some(match happening {
            Happening::Campaigning => Self::Campaigning,
            Happening::Acquired { predecessor, waited, trusted } => Self::Acquired {
                predecessor: predecessor.into(),
                waited_ms: Some(ms(*waited)),
                trusted_ms: Some(ms(*trusted)),
            },
            Happening::Jeopardy { cause, remaining } => {
                Self::Jeopardy { cause: cause.to_string(), remaining_ms: ms(*remaining) }
            }
            Happening::Renewed { remaining } => Self::Renewed { remaining_ms: ms(*remaining) },
            Happening::Flapping { changes, within, cause } => {
                Self::Flapping { changes: *changes, within_ms: ms(*within), cause: cause.as_str() }
            }
            Happening::ClockAnomaly { asked, remaining } => {
                Self::ClockAnomaly { asked_ms: ms(*asked), remaining_ms: ms(*remaining) }
            }
            Happening::Lost { cause } => Self::Lost { cause: cause.as_str().to_owned() },
            Happening::Quiescing { by, reason } => {
                Self::Quiescing { by: by.to_string(), reason: reason.to_string() }
            }
            Happening::WorkerEnded { outcome } => {
                Self::WorkerEnded { outcome: outcome.as_str(), status: None }
            }
            Happening::Overrun { waited } => Self::Overrun { waited_ms: ms(*waited) },
            Happening::Released { successor } => {
                Self::Released { successor: successor.as_ref().map(ToString::to_string) }
            }
            Happening::Handoff { id, step, elapsed, gap } => Self::Handoff {
                id: id.to_string(),
                step: step.as_str().into(),
                to: step.partner().map(ToString::to_string),
                why: step.why(),
                elapsed_ms: ms(*elapsed),
                gap_us: gap.map(|gap| u64::try_from(gap.as_micros()).unwrap_or(u64::MAX)),
            },
            Happening::StaleRefused { resource, stale } => Self::StaleRefused {
                resource: resource.to_string(),
                presented: stale.presented.get(),
                highest: stale.highest.get(),
            },
            Happening::SlotsSkipped(range) => Self::SlotsSkipped {
                first: range.first.to_string(),
                last: range.last.to_string(),
                count: range.count,
                outcome: SlotOutcome::Skipped(range.why).as_str(),
            },
            Happening::Slot(report) => Self::Slot {
                slot: report.slot.to_string(),
                outcome: report.outcome.as_str(),
                attempt: report.attempt,
                why: match &report.outcome {
                    SlotOutcome::Failed(why) => Some(why.to_string()),
                    _ => None,
                },
                again: report.is_open,
            },
            _ => return None,
        })
    }
}

/// Converts a duration to whole milliseconds, saturating at `u64::MAX`.
pub(crate) fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
