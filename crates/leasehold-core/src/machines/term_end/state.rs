//! The states of the [`TermEnd`](super::TermEnd) machine, and the data that each carries.
//!
//! A term ends in three steps: the worker is asked to finish (*quiesce*), it is joined, and the lease is
//! released. A handoff first searches the *roster*, the store's list of candidates, for a successor. After
//! the release, it waits for that successor to take over.

use crate::{
    Fence, Moment, ReplicaId,
    machines::handoff::{Ask, HandoffId, Otherwise},
};
use std::{collections::VecDeque, time::Duration};

/// The progress of the end of a term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// The worker runs. It was not asked to finish, or has since been asked to resume.
    Working,
    /// The worker was asked to finish.
    Quiescing,
    /// The worker has ended or was killed, and is being joined.
    Joining,
    /// The worker has been joined. The release and the successor's takeover may follow.
    Joined,
    /// Nothing is left to do.
    Over,
}

/// The state of the machine. The larger and rarer variants are boxed, because there is one `State` per held
/// lease.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum State {
    /// The worker runs, and the term continues.
    Leading,
    /// The worker continues while a successor is chosen.
    Searching(Box<Search>),
    /// The worker was asked to finish by `until`.
    Quiescing { until: Moment, handoff: Option<Box<Handoff>> },
    /// The successor withdrew, and the worker was asked to continue.
    Resuming { until: Moment, handoff: Box<Handoff> },
    /// The worker was joined before its supervisor reported how it ended. The machine waits for that report
    /// until `until`.
    Reporting { until: Moment, handoff: Option<Box<Handoff>> },
    /// The worker has ended or was killed, and is being joined. `until` is `None` after that has taken too
    /// long.
    Joining { since: Moment, until: Option<Moment>, renewer: Renewer, handoff: Option<Box<Handoff>> },
    /// The worker has been joined, and the renewer was asked to end.
    StoppingRenewer { handoff: Option<Box<Handoff>> },
    /// The store was asked to release the lease, without a successor. If a handoff is in progress, it waits
    /// for the store's answer until the given moment.
    Releasing(Option<(Moment, Box<Handoff>)>),
    /// The store was asked to release in the successor's favour.
    Committing(Box<Committing>),
    /// The lease was released. The successor should take over.
    Assuming(Box<Assuming>),
    /// The lease was released, or will expire.
    Over,
}

/// Whether the renewer, the actor that renews the lease, still runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Renewer {
    Running,
    Ended,
}

/// The handoff in progress.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Handoff {
    pub(super) id: HandoffId,
    /// The request that began the handoff.
    pub(super) ask: Ask,
    /// The candidate that the lease is released to, once that is chosen.
    pub(super) successor: Option<ReplicaId>,
    /// The id of the proposal to the successor.
    pub(super) proposal_id: HandoffId,
    /// Whether the successor has warmed up.
    pub(super) is_ready: bool,
    /// When the worker must have finished.
    pub(super) until: Moment,
    /// Whether the successor has announced that it will report on the start of its worker.
    pub(super) reports_start: bool,
    /// How long a candidate may take to answer a proposal.
    pub(super) answer_timeout: Duration,
    /// The candidates that were asked so far, in order. One that was asked again after declining occurs
    /// again.
    pub(super) asked: Vec<ReplicaId>,
    /// When a successor must have been found.
    pub(super) search_until: Moment,
    /// The replica's shutdown deadline. It is later than `until` if the shutdown began during a shorter
    /// handoff.
    pub(super) leave_by: Moment,
    /// Whether the leader is stopping, and so accepts any candidate, even one that appears later, has
    /// declined before, or replaces a successor.
    pub(super) is_departure: bool,
}

impl Handoff {
    /// Records that the process wants to exit at `end`. The worker must now end even if the successor
    /// withdraws.
    pub(super) fn must_end_by(&mut self, end: Moment) {
        self.leave_by = if self.ask.otherwise == Otherwise::LeadOn { end } else { self.leave_by.min(end) };
        self.ask.otherwise = Otherwise::Leave;
        self.until = self.until.min(end);
    }
}

/// The search for a successor.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Search {
    pub(super) handoff: Box<Handoff>,
    /// The start from which turns are measured: when the first candidate was asked, or when a stopping leader
    /// restarted or took over the search.
    pub(super) since: Moment,
    pub(super) roster_read: RosterRead,
    /// How many more times to poll the roster while it has no candidate.
    pub(super) reads_left: u32,
    /// When to stop that polling, even if reads are left. Slow reads would otherwise use up the time
    /// for the handoff.
    pub(super) read_until: Moment,
    /// The candidates that are asked next.
    pub(super) queue: VecDeque<ReplicaId>,
    /// The open proposals, the oldest first.
    pub(super) proposals: Vec<Proposal>,
    /// How many reads of the roster have failed.
    pub(super) failed_reads: usize,
    /// Whether the oldest proposal wins if no candidate is ready in time.
    pub(super) prefers_first: bool,
}

/// The progress of reading the roster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum RosterRead {
    /// A read is in flight.
    InFlight,
    /// The last read has finished, and no further one is scheduled.
    Idle,
    /// The roster is read again at this time.
    Due(Moment),
}

/// An open proposal: the candidate was asked, and has neither become ready nor declined.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Proposal {
    pub(super) to: ReplicaId,
    /// The id in the proposal's messages. A candidate ignores an id that it has declined, so each new
    /// proposal to the same candidate gets a new id.
    pub(super) id: HandoffId,
    /// When this candidate's turn began, in which no further candidate is asked. `None` once the turn is
    /// over.
    pub(super) turn_since: Option<Moment>,
    /// When the candidate's answer is overdue, and the proposal may be sent again.
    pub(super) repeat_at: Moment,
    pub(super) response: Response,
}

impl Proposal {
    /// Returns whether the candidate has answered, and has not gone silent since.
    pub(super) const fn is_responsive(&self) -> bool {
        matches!(self.response, Response::WarmingUp | Response::AskedAgain)
    }
}

/// How a candidate has responded to a proposal so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Response {
    /// The proposal was sent, and its first answer is pending.
    Asked,
    /// The candidate has reported that it is warming up.
    WarmingUp,
    /// The candidate was warming up, and has not answered the repetition yet.
    AskedAgain,
    /// The candidate did not answer in time.
    Silent,
}

/// A release in favour of the successor that the store has not confirmed yet.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Committing {
    pub(super) handoff: Handoff,
    pub(super) successor: ReplicaId,
    /// When to stop repeating the release.
    pub(super) until: Moment,
    /// When to repeat the release. `None` while a request is in flight.
    pub(super) retry_at: Option<Moment>,
    /// Whether an earlier request may have succeeded.
    pub(super) may_have_succeeded: bool,
    /// Whether the successor has withdrawn since the release was sent.
    pub(super) is_declined: bool,
    /// Set if the successor's takeover was noticed before the store answered.
    pub(super) takeover: Option<Takeover>,
}

/// What is known about the successor's term, once it has acquired the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Takeover {
    pub(super) fence: Fence,
    pub(super) start: Start,
}

/// What is known about the start of the successor's worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Start {
    /// Only the record shows the successor.
    Unknown,
    /// The successor has reported that its worker is starting.
    Pending,
    /// Like `Pending`, but the handoff's deadline comes before the successor would count as silent. If that
    /// deadline passes, the handoff counts as done.
    Overdue,
    /// The record shows that the successor's term has failed. The message that its worker had started may
    /// still come.
    ProbablyFailed,
    /// The successor has reported that its worker has started.
    Done,
    /// The successor has reported that its worker did not start.
    Failed,
}

/// The wait for the successor to acquire the released lease, and to start its worker.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Assuming {
    pub(super) handoff: Handoff,
    pub(super) successor: ReplicaId,
    /// When to stop waiting for the successor's next step.
    pub(super) until: Moment,
    /// Whether a last read of the lease's record was requested, after the successor's reservation had ended.
    pub(super) is_record_requested: bool,
    /// Set once the successor is known to hold the lease. Only the start of its worker is still awaited.
    pub(super) takeover: Option<Takeover>,
}

impl State {
    pub(super) const fn phase(&self) -> Phase {
        match self {
            Self::Leading | Self::Searching(_) | Self::Resuming { .. } => Phase::Working,
            Self::Quiescing { .. } => Phase::Quiescing,
            Self::Joining { .. } => Phase::Joining,
            Self::Reporting { .. }
            | Self::StoppingRenewer { .. }
            | Self::Releasing(_)
            | Self::Committing(_)
            | Self::Assuming(_) => Phase::Joined,
            Self::Over => Phase::Over,
        }
    }

    pub(super) fn handoff(&self) -> Option<&Handoff> {
        match self {
            Self::Leading | Self::Releasing(None) | Self::Over => None,
            Self::Searching(search) => Some(&search.handoff),
            Self::Resuming { handoff, .. } | Self::Releasing(Some((_, handoff))) => Some(handoff),
            Self::Quiescing { handoff, .. }
            | Self::Reporting { handoff, .. }
            | Self::Joining { handoff, .. }
            | Self::StoppingRenewer { handoff } => handoff.as_deref(),
            Self::Committing(committing) => Some(&committing.handoff),
            Self::Assuming(assuming) => Some(&assuming.handoff),
        }
    }

    pub(super) fn handoff_mut(&mut self) -> Option<&mut Handoff> {
        match self {
            Self::Leading | Self::Releasing(None) | Self::Over => None,
            Self::Searching(search) => Some(&mut search.handoff),
            Self::Resuming { handoff, .. } | Self::Releasing(Some((_, handoff))) => Some(handoff),
            Self::Quiescing { handoff, .. }
            | Self::Reporting { handoff, .. }
            | Self::Joining { handoff, .. }
            | Self::StoppingRenewer { handoff } => handoff.as_deref_mut(),
            Self::Committing(committing) => Some(&mut committing.handoff),
            Self::Assuming(assuming) => Some(&mut assuming.handoff),
        }
    }

    /// Returns the successor, once it is chosen.
    pub(super) fn successor(&self) -> Option<&ReplicaId> {
        match self {
            Self::Committing(committing) => Some(&committing.successor),
            Self::Assuming(assuming) => Some(&assuming.successor),
            state => state.handoff()?.successor.as_ref(),
        }
    }

    /// Returns the next deadline, or `None` if only an event can end this state.
    pub(super) fn next_deadline(&self) -> Option<Moment> {
        match self {
            Self::Leading | Self::StoppingRenewer { .. } | Self::Releasing(None) | Self::Over => None,
            Self::Searching(search) => Some(search.next_deadline()),
            Self::Resuming { until, handoff } if handoff.is_departure => {
                Some(handoff.search_until.min(*until))
            }
            Self::Quiescing { until, .. }
            | Self::Resuming { until, .. }
            | Self::Reporting { until, .. }
            | Self::Releasing(Some((until, _))) => Some(*until),
            Self::Joining { until, .. } => *until,
            Self::Committing(committing) => {
                Some(committing.retry_at.map_or(committing.until, |at| at.min(committing.until)))
            }
            Self::Assuming(assuming) => Some(assuming.until),
        }
    }
}
