//! The events of a history.

use serde::{Deserialize, Serialize};

/// One thing that happened to a lease.
///
/// All times are nanoseconds on one monotonic clock that every writer of the history reads: the boot clock of one host
/// for processes, virtual time in a simulation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When.
    pub at: u64,
    /// Which lease.
    pub lease: String,
    /// The replica that reports it. For events of the store and the resource, the replica that they concern.
    pub replica: String,
    /// The fence of the term, or 0 if there is none.
    pub fence: u64,
    /// What.
    #[serde(flatten)]
    pub what: What,
}

/// What happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "kebab-case")]
pub enum What {
    /// A replica learned that it holds the lease.
    Granted {
        /// When it had sent the request.
        sent: u64,
        /// The fence of the note that it was given, if any.
        inherited: Option<u64>,
    },
    /// A replica trusts its claim until then.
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
        /// When it began.
        from: u64,
    },
    /// A resource decided on a write.
    Wrote {
        /// Which resource.
        resource: String,
        /// The resource's own order of its decisions.
        seq: u64,
        /// Whether it accepted the fence.
        accepted: bool,
    },
    /// A replica asks the store to end its claim early.
    Releasing {
        /// Whether it leaves a note.
        note: bool,
    },
    /// The leader of a handoff knows that another replica leads now, under this fence.
    HandedOver,
    /// The store keeps a claim, by its own clock, unless it is renewed or ended.
    Held {
        /// The expiry.
        until: u64,
        /// The request that caused it.
        by: Step,
    },
    /// The store ended a claim before its expiry.
    Vacated,
    /// The store may have ended a claim from now on, although its holder is alive: a release was forced, or the store lost
    /// the session of its crash witness.
    Revoked,
    /// A replica wants the lease.
    Wanted,
    /// A replica no longer wants the lease, or cannot campaign.
    Unwanted,
    /// The process of a replica was stopped by the operating system.
    Paused,
    /// It runs again.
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
    /// The same attempt asked again.
    Repeat,
    /// A new term for an attempt whose term had already ended. No replica waits for it.
    Revival,
    /// A renewal.
    Renewal,
}
