//! The events that replicas, stores and resources record, and that the checkers of invariants read.
//!
//! A *term* is the time for which one replica holds a lease under one fencing token. The *claim* is the
//! store's record of it, and *trust* is the shorter time for which the replica relies on that claim. During a
//! term, a *renewer* extends the claim and a *worker* runs the user's code. A *note* is the bytes that a term
//! leaves for the next.

use serde::{Deserialize, Serialize};

/// One thing that happened to a lease.
///
/// All times are nanoseconds on one monotonic clock that every writer of the history reads: the boot clock of
/// one host for processes, virtual time in a simulation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The time of the event.
    pub at: u64,
    /// The name of the lease.
    pub lease: String,
    /// The replica that reports the event. For events of the store and the resource, the replica that they
    /// concern.
    pub replica: String,
    /// The fencing token of the term, or 0 if there is none.
    pub fence: u64,
    /// What happened.
    #[serde(flatten)]
    pub what: What,
}

/// The kind of an [`Event`], with its details.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "kebab-case")]
pub enum What {
    /// A replica learned that it holds the lease.
    Granted {
        /// When the replica sent the request.
        sent: u64,
        /// The fencing token of the term whose note the replica got, if any.
        inherited: Option<u64>,
    },
    /// A replica trusts its claim until the given deadline.
    Trusted {
        /// The end of trust.
        until: u64,
    },
    /// A replica knows that its term is over.
    Lost,
    /// The renewer of a term ended, by whatever cause.
    RenewerEnded,
    /// The worker of a term began.
    WorkerBegan,
    /// The worker of a term was joined.
    WorkerEnded,
    /// A worker was running from `from` until this event.
    Worked {
        /// The start of this interval of work.
        from: u64,
    },
    /// A resource decided on a write.
    Wrote {
        /// The name of the resource.
        resource: String,
        /// The sequence number that the resource assigned to this decision.
        seq: u64,
        /// Whether the resource accepted the write.
        accepted: bool,
    },
    /// A replica asks the store to end its claim early.
    Releasing {
        /// Whether the replica leaves a note.
        note: bool,
    },
    /// The former leader has learned that its successor leads, under the fencing token of this event.
    HandedOver,
    /// The store created or extended a claim.
    Held {
        /// The expiry.
        until: u64,
        /// The request that began or extended the claim.
        by: Step,
    },
    /// The store ended a claim before its expiry.
    Vacated,
    /// From this time on, the store may have ended a claim whose holder is alive. Either a release was
    /// forced, or the store lost the session by which it detects a crash of the holder.
    Revoked,
    /// A replica wants the lease.
    Wanted,
    /// A replica no longer wants the lease, or cannot campaign.
    Unwanted,
    /// The process of a replica was stopped by the operating system.
    Paused,
    /// The process of a replica runs again after a pause.
    Resumed,
    /// All faults have ended.
    Healed,
}

/// What began or extended a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    /// A new term.
    Grant,
    /// A retry of an acquire request that was already granted.
    Repeat,
    /// A new term for an attempt whose term had already ended. No replica waits for it.
    Revival,
    /// A renewal.
    Renewal,
}
