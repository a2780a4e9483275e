//! The outcomes of conditional writes to a store. Each has four: it succeeded, its precondition did not hold,
//! it failed without effect (`Refused`), or it may or may not have taken effect (`Unknown`).
//!
//! A *claim* is the store's record that a replica holds a lease under one fencing token. A *term* is the time
//! for which that claim lasts.

use crate::{Claim, Fence, Note, Predecessor, ReplicaId, StoreError};
use std::{fmt, time::Duration};

/// The outcome of an [`AcquireRequest`](crate::AcquireRequest).
#[derive(Debug, Clone, PartialEq)]
#[must_use]
pub enum Acquire {
    /// The lease was granted.
    Granted(Granted),
    /// The lease is held under another claim, possibly of the same replica, or is reserved for a successor.
    Held(Held),
    /// The request failed, and certainly changed nothing.
    Refused(StoreError),
    /// The claim may or may not exist. Do not treat this as a success: repeat the request with the same
    /// attempt id to find out.
    Unknown(StoreError),
}

impl Acquire {
    /// Returns the outcome's name: `granted`, `held`, `refused`, `unknown`.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Granted(_) => "granted",
            Self::Held(_) => "held",
            Self::Refused(_) => "refused",
            Self::Unknown(_) => "unknown",
        }
    }
}

/// A new claim, and what the store returned with it.
#[derive(Debug, Clone, PartialEq)]
pub struct Granted {
    /// The claim.
    pub claim: Claim,
    /// The remaining time at the store right after the grant. More than the requested ttl means that the
    /// store's clock jumped.
    pub remaining: Duration,
    /// How the previous term ended.
    pub predecessor: Predecessor,
    /// The note that the previous term left.
    pub inherited: Option<Note>,
}

/// The replica that has the lease, or for which it is reserved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Held {
    /// The holder, or the successor that it is reserved for. If a semaphore and a lock have one name, the caller of
    /// each finds the other here, as `(lock)` or `(semaphore)`, and `fence` is not the holder's.
    pub by: ReplicaId,
    /// The fencing token of the holder, or of the term that named the successor.
    pub fence: Fence,
    /// The time until the lease can be granted again, unless it is renewed.
    pub remaining: Duration,
    /// Whether the lease is reserved for a successor that has not acquired it yet.
    pub reserved: bool,
}

impl Held {
    /// How often a waiter asks while its name is held in the other form. No watch reports the end of that.
    const OTHER_FORM_POLL_INTERVAL: Duration = Duration::from_secs(1);

    /// Returns when a waiter must look at the lease again, if its watch reports nothing.
    #[doc(hidden)]
    #[must_use]
    pub fn check_after(&self) -> Duration {
        let limit = self.by.other_form().map_or(Duration::MAX, |_| Self::OTHER_FORM_POLL_INTERVAL);
        self.remaining.min(limit)
    }
}

/// The outcome of one renewal.
#[derive(Debug, Clone, PartialEq)]
#[must_use]
pub enum Renew {
    /// The claim was extended.
    Renewed {
        /// The time that is left, as the store reported it right after the renewal.
        remaining: Duration,
    },
    /// The claim is over.
    NotHolder(NotHolder),
    /// The request failed, and certainly changed nothing.
    Refused(StoreError),
    /// The renewal may or may not have succeeded. Do not treat it as a success.
    Unknown(StoreError),
}

impl Renew {
    /// Returns the outcome's name: `renewed`, `not-holder`, `refused`, `unknown`.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Renewed { .. } => "renewed",
            Self::NotHolder(_) => "not-holder",
            Self::Refused(_) => "refused",
            Self::Unknown(_) => "unknown",
        }
    }
}

/// The outcome of a release.
#[derive(Debug, Clone, PartialEq)]
#[must_use]
pub enum Release {
    /// The claim was released.
    Released,
    /// The claim was over already. Nothing was changed.
    NotHolder(NotHolder),
    /// The request failed, and certainly changed nothing.
    Refused(StoreError),
    /// The claim may or may not be released. If not, it expires with its ttl.
    Unknown(StoreError),
}

impl Release {
    /// Returns the outcome's name: `released`, `not-holder`, `refused`, `unknown`.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Released => "released",
            Self::NotHolder(_) => "not-holder",
            Self::Refused(_) => "refused",
            Self::Unknown(_) => "unknown",
        }
    }
}

/// The outcome of a forced release.
#[derive(Debug, Clone, PartialEq)]
#[must_use]
pub enum Force {
    /// The claim was ended.
    Forced {
        /// The fencing token of the ended claim.
        fence: Fence,
        /// The replica that held the lease.
        replica: ReplicaId,
    },
    /// The lease was not held. Nothing was changed.
    Vacant,
    /// The request failed, and certainly changed nothing.
    Refused(StoreError),
    /// The claim may or may not have ended. The record shows which.
    Unknown(StoreError),
}

/// The state of a lease, as reported to a caller whose claim expired, was released, was force-released, or
/// was lost by the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotHolder {
    /// The present holder and its fencing token.
    pub holder: Option<(ReplicaId, Fence)>,
    /// The highest fencing token that the store knows for this lease.
    pub highest: Option<Fence>,
}

/// The outcome of presenting a fencing token to a resource.
#[derive(Debug, Clone, PartialEq)]
#[must_use]
pub enum Admit {
    /// The fencing token is at least as high as every accepted one. It is now the highest.
    Accepted,
    /// The fencing token is lower than one that the resource has accepted, so the write must not be made.
    Stale(Stale),
    /// The request failed, and certainly changed nothing.
    Refused(StoreError),
    /// The resource's highest accepted token may or may not have been raised, but was not lowered. Repeat the
    /// request to find out.
    Unknown(StoreError),
}

/// A fencing token that is lower than one that the resource has accepted before. The holder's term is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "stale fence {presented}: the resource has accepted {highest}; this holder's lease is over, stop its work"
)]
pub struct Stale {
    /// The token that was sent.
    pub presented: Fence,
    /// The highest token that the resource has accepted.
    pub highest: Fence,
}

impl Stale {
    /// The target of the events that [`logged`](Self::logged) emits, with the fields `resource`, `presented`
    /// and `highest`. Metrics count them.
    pub const LOG_TARGET: &'static str = "leasehold::stale";

    /// Logs the refusal at level info and returns it, for resources that check tokens without a leasehold
    /// node. `resource` is the name to log.
    #[must_use]
    pub fn logged(self, resource: &dyn fmt::Display) -> Self {
        let Self { presented, highest } = self;
        tracing::info!(target: Stale::LOG_TARGET, %resource, %presented, %highest, "stale fence refused");
        self
    }
}
