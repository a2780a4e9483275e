//! The events at the end of a term, and the actions that follow.
//!
//! A *term* is an unbroken hold of a lease, and its *claim* is the store's record of that hold. The *roster*
//! is the store's list of candidates. A worker may leave a *note* for the next leader.

use crate::{
    Fence, Moment, Release, ReplicaId,
    machines::handoff::{Ask, Ending, HandoffId, HandoffMessage, Refusal, Step},
};
use std::time::Duration;

/// An input to the [`TermEnd`](super::TermEnd) state machine.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// The moment of [`Action::WakeAt`] has come. Waking too early or too often does no harm.
    Wake,
    /// End the term without a successor.
    Leave {
        /// How long the worker may take to finish. If this is sent several times, the earliest deadline
        /// applies.
        within: Duration,
    },
    /// Hand the lease over.
    HandOff {
        /// A fresh id.
        id: HandoffId,
        /// The request.
        ask: Ask,
    },
    /// The candidates, in order of rank. `None` if the roster could not be read.
    Candidates(Option<Vec<ReplicaId>>),
    /// A message of a handoff arrived. Anyone with access to the store can write any name as its sender.
    Message {
        /// The claimed sender.
        from: ReplicaId,
        /// The message.
        message: HandoffMessage,
    },
    /// The worker can now receive requests. It may have been asked to finish before that.
    WorkerStarted,
    /// The worker has resumed, as requested.
    Resumed,
    /// The worker has ended, or a part of it has failed. Tasks that it started may still run.
    WorkerEnded,
    /// The worker and everything that it started have certainly ended. Send this only when that is certain,
    /// because it allows the release.
    WorkerJoined,
    /// The claim is lost, or can no longer be trusted. The *renewer*, which renews the lease, has not ended
    /// yet.
    Lost,
    /// The renewer has ended. Unless this answers [`Action::StopRenewer`], the lease is treated as lost.
    RenewerEnded,
    /// The store's answer to [`Action::Release`].
    Released(Release),
    /// The lease's record was observed. Contains the holder and its fencing token, if it is held.
    Observed(Option<(ReplicaId, Fence)>),
}

/// An action for the caller to perform. Perform actions in the order in which they are returned.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Action {
    /// Ask the worker to finish its unit of work, and to end with its note. Renewals continue.
    Quiesce {
        /// How long the worker may take. If this is zero, it is killed next.
        within: Duration,
    },
    /// Ask the worker to continue after all. Answer with [`Event::Resumed`], or with [`Event::WorkerEnded`]
    /// if it ends.
    Resume,
    /// End the worker and everything that it started now. Answer with [`Event::WorkerJoined`].
    KillWorker,
    /// The killed worker did not end in time, because it blocks its thread. Stop renewing, and release
    /// nothing before it has ended. The claim expires.
    Overrun {
        /// How long the holder has waited for the worker.
        waited: Duration,
    },
    /// The worker has been joined: end the renewer, then answer with [`Event::RenewerEnded`].
    StopRenewer,
    /// Release exactly this claim, with the worker's note, then answer with [`Event::Released`]. This only
    /// comes after [`Event::WorkerJoined`]. It may be repeated, because releasing a claim that is over
    /// changes nothing.
    Release {
        /// Reserve the lease for this replica, for this long.
        successor: Option<(ReplicaId, Duration)>,
    },
    /// Read the roster, then answer with [`Event::Candidates`].
    ReadCandidates,
    /// Read the record, then answer with [`Event::Observed`].
    ReadRecord,
    /// Send a message of the handoff.
    Send {
        /// The receiver.
        to: ReplicaId,
        /// The message.
        message: HandoffMessage,
    },
    /// Report a step of the handoff to observers.
    ReportStep(Step),
    /// Refuse a request for a handoff.
    Refuse {
        /// The request.
        id: HandoffId,
        /// The reason.
        why: Refusal,
    },
    /// The handoff has ended: send the ending to each requester whose request was not refused.
    EndHandoff {
        /// The handoff.
        id: HandoffId,
        /// The ending. After [`Ending::Aborted`] the term continues.
        ending: Ending,
    },
    /// Send [`Event::Wake`] at this moment. A later `WakeAt` replaces an earlier one.
    WakeAt(Moment),
    /// The term is over, and nothing is left to do.
    End,
}
