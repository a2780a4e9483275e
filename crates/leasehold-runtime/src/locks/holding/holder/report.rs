//! What the holder of a term reports to its owner, which is an election or a *hold* (a single use of a
//! lease).

use crate::{observe::event::WorkerOutcome, term::stopped::Stopped};
use leasehold_core::{Fence, LostCause, Release, handoff::Ending};
use std::{sync::Arc, time::Duration};

/// A step in the life of a term.
#[derive(Debug)]
pub(crate) enum TermEvent {
    /// The worker has started. Sent only to an election.
    Started(Fence),
    /// The worker did not finish starting, for this reason.
    NotStarted(Arc<str>),
    /// The term is over, but its worker may not have ended yet. May be sent twice.
    Ending(Fence),
    /// The term is over, and the worker has ended.
    Ended(Box<TermReport>),
}

/// The summary of a term that has ended.
#[derive(Debug)]
pub(crate) struct TermReport {
    pub(crate) fence: Fence,
    pub(crate) worker: WorkerOutcome,
    /// Whether work was cut off: the worker was killed, or calls to it were left unanswered.
    pub(crate) is_interrupted: bool,
    /// Whether a linked actor was killed while it stopped or drained.
    pub(crate) has_interrupted_actor: bool,
    /// Why the term ended, which may be a voluntary release.
    pub(crate) cause: LostCause,
    /// The store's last answer to the release. `None` if no release was sent or answered.
    pub(crate) release: Option<Release>,
    /// The time from the grant until this report.
    pub(crate) lasted: Duration,
    /// How the handoff ended, if one was requested.
    pub(crate) handoff_ending: Option<Ending>,
}

impl TermReport {
    /// Returns how cleanly the term stopped. An unconfirmed release takes precedence over interrupted work.
    pub(crate) fn stopped(&self) -> Stopped {
        if !self.is_confirmed() {
            Stopped::Unconfirmed
        } else if self.is_interrupted {
            Stopped::Interrupted
        } else {
            Stopped::Clean
        }
    }

    /// Returns whether the store knows that the term is over, so that no replica has to wait for its expiry.
    pub(crate) const fn is_confirmed(&self) -> bool {
        matches!(self.cause, LostCause::NotHolder(_))
            || matches!(self.release, Some(Release::Released | Release::NotHolder(_)))
    }
}
