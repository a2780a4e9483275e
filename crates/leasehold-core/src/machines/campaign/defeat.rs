//! The errors of an acquisition: why a campaign ended without the lease, and what was last in its way.

use crate::{Held, StoreError};
use std::time::Duration;

/// Why a campaign ended without the lease.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Defeat {
    /// Another replica holds the lease, and only one attempt was asked for.
    #[error("{}", describe(.0, &format!(" for another {:?}", .0.remaining)))]
    Busy(Held),
    /// The lease was not won within the time limit.
    #[error("the time limit has passed; {}", .last.as_ref().map_or_else(|| "no answer came".to_owned(), ToString::to_string))]
    TimedOut {
        /// The last obstacle, or `None` if the store never answered.
        last: Option<Obstacle>,
    },
    /// The store cannot be used.
    #[error(transparent)]
    Store(StoreError),
}

impl Defeat {
    /// Returns whether the store may have granted a request whose answer never came. The node tries to
    /// release such a lease. If the store stays unreachable, or the process ends first, the lease is held
    /// until its ttl ends.
    #[must_use]
    pub const fn may_be_held(&self) -> bool {
        match self {
            Self::Store(error) | Self::TimedOut { last: Some(Obstacle::Store(error)) } => error.is_unknown(),
            Self::TimedOut { last } => last.is_none(),
            Self::Busy(_) => false,
        }
    }
}

/// Why an attempt to acquire the lease failed.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Obstacle {
    /// Another replica held the lease.
    #[error("{}", describe(.0, ""))]
    Held(Held),
    /// The store failed.
    #[error(transparent)]
    Store(StoreError),
    /// The store granted the lease so late that the claim could no longer be trusted. It was released again.
    #[error("the store granted it only after {took:?}, too late to trust the lease; it was released again")]
    Late {
        /// The time from sending the request to receiving the answer.
        took: Duration,
    },
}

impl Obstacle {
    /// Marks the outcome of a store error as unknown, for a campaign that ends while a request is unanswered.
    #[doc(hidden)]
    #[must_use]
    pub fn unsettled(self) -> Self {
        match self {
            Self::Store(error) => Self::Store(error.with_unknown(true)),
            other => other,
        }
    }
}

/// Says who holds a lease. `time_left` is appended to the claim of a replica.
fn describe(held: &Held, time_left: &str) -> String {
    match held.by.other_form() {
        Some(form) => format!("a {form} of that name is held; if both are to work, rename one of them"),
        None => format!("replica {} holds it under fence {}{time_left}", held.by, held.fence),
    }
}
