//! The events of a campaign, and the actions that it asks for.

use super::Defeat;
use crate::{Acquire, Fence, Granted, LeaseRecord, Moment, StoreError};

/// An event of a campaign.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// The moment of [`Action::WakeAt`] has come. Waking too early or too often does no harm.
    Wake,
    /// The answer to the request sent at `sent`.
    Answered {
        /// When the request was sent.
        sent: Moment,
        /// The answer.
        answer: Acquire,
    },
    /// A state of the lease, from the watch or from [`Action::ReadRecord`].
    Observed(LeaseRecord),
    /// The record could not be read.
    ReadFailed(StoreError),
    /// The number of candidates ahead of this one in the roster, the store's ordered list of waiters.
    Ranked(usize),
    /// The holder reports that it released the lease in our favour. This is not a grant and may be outdated;
    /// only a request can tell.
    Invited,
}

/// What the caller must do.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Ask the store for the lease.
    Acquire {
        /// Whether this is a new attempt, with a new attempt id. If not, the last attempt is repeated with
        /// its own id, to learn its outcome.
        fresh: bool,
        /// The highest fencing token ever seen.
        floor: Option<Fence>,
    },
    /// Read the lease's state.
    ReadRecord,
    /// Join the roster, because another replica holds the lease.
    Enlist,
    /// Send [`Event::Wake`] at this moment. A later `WakeAt` replaces an earlier one.
    WakeAt(Moment),
    /// The lease was acquired. This is the last action.
    Won {
        /// When the granted request was sent.
        sent: Moment,
        /// The grant.
        granted: Granted,
    },
    /// Release what the last attempt may have acquired, because it will not be used. More actions follow.
    Undo,
    /// The campaign failed. This is the last action.
    GiveUp(Defeat),
}
