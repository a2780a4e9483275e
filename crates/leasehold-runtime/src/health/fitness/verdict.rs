//! What a replica may do, and why.

use crate::health::unfit::Unfit;
use std::sync::Arc;

/// The judgement of a replica. Each cause goes to the store and to operators.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It hands all its leases over, declines handoffs, and lets others take vacant leases first.
    Unfit(Fault, Arc<str>),
    /// It hands this one lease over.
    Stalled(Arc<str>),
    /// It is on probation while a shard is vacant. That is a quarantine, in which it also leaves such shards alone.
    Abstaining(Arc<str>),
    /// It keeps its shards, and gets no others while any member is active.
    Quarantined(Arc<str>),
    /// It gets no shards, and lets others take vacant leases first.
    Joining,
    /// It keeps its work and takes vacant leases, but declines handoffs.
    Declining(Arc<str>),
    /// It accepts handoffs, but leaves vacant shards to the others.
    OnProbation,
    /// It works like a fit replica, because its quarantine is suspended.
    Suspended(Arc<str>),
    #[default]
    Fit,
}

/// The kind of fault that makes a replica unfit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Something that the workers need fails: a resource, or a consumer's handler.
    Dependency,
    /// Others cannot call the replica.
    Unreachable,
}

impl Verdict {
    pub(super) fn of_check(check: &Unfit, fault: Fault) -> Self {
        if check.is_certain {
            Self::Unfit(fault, check.why.clone())
        } else {
            Self::Declining(check.why.clone())
        }
    }

    /// Returns the first of the gravest findings.
    pub(super) fn gravest(findings: impl Iterator<Item = Self>) -> Self {
        let rank = |finding: &Self| match finding {
            Self::Unfit(..) => 0,
            Self::Stalled(_) => 1,
            Self::Abstaining(_) => 2,
            Self::Quarantined(_) => 3,
            Self::Joining => 4,
            Self::Declining(_) => 5,
            Self::OnProbation => 6,
            Self::Suspended(_) => 7,
            Self::Fit => 8,
        };
        findings.min_by_key(rank).unwrap_or_default()
    }

    pub(crate) const fn is_unfit(&self) -> bool {
        matches!(self, Self::Unfit(..))
    }

    pub(crate) const fn is_quarantined(&self) -> bool {
        matches!(self, Self::Abstaining(_) | Self::Quarantined(_))
    }

    /// Returns whether the group's plan should leave this member out.
    pub(crate) const fn declines_shards(&self) -> bool {
        matches!(self, Self::Unfit(..) | Self::Abstaining(_) | Self::Quarantined(_) | Self::Joining)
    }

    /// Returns whether the other candidates get a head start for a vacant lease.
    pub(crate) const fn lets_others_go_first(&self) -> bool {
        matches!(self, Self::Unfit(..) | Self::Joining)
    }

    /// Returns whether it waits much longer than that, so that any other member takes a vacant shard.
    pub(crate) const fn leaves_vacant_shards(&self) -> bool {
        matches!(self, Self::Abstaining(_) | Self::OnProbation)
    }

    /// Returns whether the worker probably waits for what has failed, and so will not stop when it is asked to.
    pub(crate) const fn is_worker_stuck(&self) -> bool {
        matches!(self, Self::Unfit(Fault::Dependency, _) | Self::Stalled(_))
    }

    pub(crate) const fn reason_to_hand_over(&self) -> Option<&Arc<str>> {
        match self {
            Self::Unfit(_, cause) | Self::Stalled(cause) => Some(cause),
            _ => None,
        }
    }

    pub(crate) const fn reason_to_decline(&self) -> Option<&Arc<str>> {
        match self {
            Self::Declining(cause) => Some(cause),
            _ => self.reason_to_hand_over(),
        }
    }

    /// Returns what a member stores beside its roster entry. Readers know one that joins by its lack of a cause.
    pub(crate) const fn published_cause(&self) -> Option<&Arc<str>> {
        match self {
            Self::Unfit(_, cause)
            | Self::Abstaining(cause)
            | Self::Quarantined(cause)
            | Self::Suspended(cause) => Some(cause),
            _ => None,
        }
    }
}
