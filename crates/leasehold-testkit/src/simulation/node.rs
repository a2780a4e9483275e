//! The state of one simulated replica: its process, its clock and its state machines. The module `world`
//! drives it.
//!
//! A replica *campaigns* for the lease, and then leads for one *term*. The store's record of that term is the
//! *claim*. While the replica leads, its [`Tenure`] renews the claim and its *worker* performs units of work.
//! Times of type `u64` are simulated nanoseconds.

use super::{clock::SkewedClock, store::Answer};
use leasehold_core::{
    AcquireRequest, AttemptId, Claim, Fence, LeaseRecord, Moment, ReleaseOptions, ReplicaId,
    handoff::HandoffId,
    internal::{
        campaign::Campaign,
        handoff::{HandoffMessage, Successor},
        tenure::Tenure,
        term_end::TermEnd,
    },
};
use std::collections::BTreeMap;

/// One replica. It outlives crashes, which reset only the state of its process.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) replica: ReplicaId,
    pub(super) clock: SkewedClock,
    /// The number of crashes so far. Inputs for the process of an earlier epoch are dropped.
    pub(super) epoch: u64,
    pub(super) role: Role,
    /// Whether the process is paused. Its inputs wait in `deferred` meanwhile.
    pub(super) paused: bool,
    pub(super) deferred: Vec<Input>,
    /// The time until which the replica is cut off from the network.
    pub(super) partitioned_until: u64,
    /// The id of the latest [`Input::Wake`]. Queued inputs cannot be cancelled, so older ids are ignored.
    pub(super) timer: u64,
    /// The id of the latest [`Input::HandoffWake`].
    pub(super) handoff_timer: u64,
    /// The id of the latest [`Input::SuccessionWake`].
    pub(super) succession_timer: u64,
    /// The state machine with which this replica takes over in a handoff.
    pub(super) successor: Successor,
    /// The highest fencing token that this process has seen.
    pub(super) floor: Option<Fence>,
    /// The unanswered requests, by id.
    pub(super) pending: BTreeMap<u64, Pending>,
}

/// What a replica's process is currently doing.
#[derive(Debug)]
pub(super) enum Role {
    /// No process is running.
    Down,
    Campaigning(Box<Campaigning>),
    Leading(Box<Leading>),
    /// Renewals have stopped, and the lease is being released or handed over.
    Releasing(Box<Releasing>),
    /// The term has ended, and the replica waits before it campaigns again.
    Resting,
}

/// The state of a replica that is trying to acquire the lease.
#[derive(Debug)]
pub(super) struct Campaigning {
    pub(super) campaign: Campaign,
    /// The id of the current attempt to acquire the lease, which retries reuse.
    pub(super) attempt: Option<AttemptId>,
}

/// The state of a replica that holds and renews the lease.
#[derive(Debug)]
pub(super) struct Leading {
    pub(super) tenure: Tenure,
    pub(super) claim: Claim,
    /// The unit of work in progress.
    pub(super) unit: Option<WorkUnit>,
    /// Whether the worker ends after the present unit of work.
    pub(super) worker_stopping: bool,
    pub(super) worker_ended: bool,
    /// The state machine that stops the worker, and then releases the lease or hands it over.
    pub(super) end: TermEnd,
}

/// The state of a replica that has stopped renewing, until [`TermEnd`] finishes.
#[derive(Debug)]
pub(super) struct Releasing {
    pub(super) end: TermEnd,
    pub(super) claim: Claim,
    pub(super) cause: EndCause,
    /// The options of the release request, or `None` until it is sent.
    pub(super) options: Option<ReleaseOptions>,
}

/// Why a term is ending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EndCause {
    /// The leader has stepped down, or is handing over.
    Voluntary,
    /// [`Tenure`] has reported the loss of the lease.
    LeaseLost,
}

/// One unit of work, which ends with a write to the fenced resource.
#[derive(Debug, Clone, Copy)]
pub(super) struct WorkUnit {
    pub(super) id: u64,
    pub(super) started_at: u64,
}

/// The inputs of a replica's process.
#[derive(Debug, Clone)]
pub(super) enum Input {
    /// The timer of the campaign or the tenure has fired.
    Wake { timer: u64 },
    /// The store's answer to a request has arrived.
    Answered { request_id: u64, answer: Answer },
    /// The time limit of a request has passed. Ignored if the request has been answered.
    TimedOut { request_id: u64 },
    /// A watch reports the state of the lease.
    Observed(LeaseRecord),
    /// The replica's position among the candidates, from 0.
    Ranked(usize),
    /// The worker of the term with this fencing token is due to begin a unit of work.
    BeginWork { fence: Fence },
    /// The unit of work with this id is complete.
    EndWork { unit: u64 },
    /// The leader is asked to give up the lease.
    StepDown,
    /// The leader is asked to hand the lease to a successor.
    HandOff,
    /// The wait of [`Role::Resting`] is over.
    Rested,
    /// A message of the handoff protocol has arrived.
    Message { from: ReplicaId, message: HandoffMessage },
    /// The list of candidates, or `None` if reading it failed.
    Roster(Option<Vec<ReplicaId>>),
    /// The worker has ended, with all that it started.
    Joined,
    /// The worker continues after a request to stop was withdrawn. Unrelated to pauses of the process.
    Resumed,
    /// The preparation for taking over has ended.
    Warmed { handoff: HandoffId, is_ready: bool },
    /// The timer of [`TermEnd`] has fired.
    HandoffWake { timer: u64 },
    /// The timer of [`Successor`] has fired.
    SuccessionWake { timer: u64 },
}

/// A request that waits for its answer.
#[derive(Debug, Clone)]
pub(super) enum Pending {
    Acquire {
        sent: Moment,
        request: AcquireRequest,
    },
    /// A campaign's read of the lease.
    Inspect,
    Renewal {
        sent: Moment,
        fence: Fence,
    },
    /// The release that the deliberate bug `Mutant::ReleaseBeforeJoin` sends. Its answer is ignored.
    PrematureRelease,
    /// The release at the end of a term.
    Release,
    /// A read that checks whether the successor holds the lease.
    SuccessorCheck,
    /// A request that finds and releases the claim of an abandoned attempt.
    Undo(Undo),
}

/// The cleanup after an attempt to acquire the lease whose outcome is unknown.
#[derive(Debug, Clone, Copy)]
pub(super) struct Undo {
    pub(super) attempt: AttemptId,
    /// When the retries stop, one ttl after the attempt was abandoned.
    pub(super) until: u64,
}

impl Node {
    pub(super) const fn is_up(&self) -> bool {
        !matches!(self.role, Role::Down)
    }
}
