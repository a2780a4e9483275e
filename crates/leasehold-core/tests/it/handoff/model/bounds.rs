//! The bounds of one exploration of the model.

use leasehold_core::{
    handoff::To,
    internal::handoff::{Otherwise, Plan},
};
use std::time::Duration;

/// The size of the space.
#[derive(Debug, Clone)]
pub(super) struct Bounds {
    pub(super) title: &'static str,
    pub(super) replicas: usize,
    pub(super) to: To,
    pub(super) otherwise: Otherwise,
    pub(super) within: Duration,
    pub(super) plan: Plan,
    /// How long a claim lives without renewal, in ticks.
    pub(super) ttl: u64,
    /// How many terms there may be.
    pub(super) terms: u64,
    /// How many things go wrong in one story, besides messages that are lost or late.
    pub(super) mishaps: u8,
    /// What may go wrong.
    pub(super) kinds: &'static [Kind],
    /// The last tick.
    pub(super) ticks: u64,
    pub(super) mutation: Mutation,
}

/// What may go wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A replica dies, and may come again.
    Crash,
    /// A lease is lost; a worker ends by itself.
    Loss,
    /// A release is refused, or its answer is lost, or it arrives late.
    Release,
    /// A message comes twice.
    HandoffMessage,
    /// A warm-up fails, or a candidate withdraws.
    Successor,
    /// A ready successor asks its leader to let it go.
    Withdrawal,
    /// It is asked again, to leave.
    Ask,
}

/// An assumption that is removed, to check that the model then finds a violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mutation {
    None,
    NoJoin,
    NoSuccessorCheck,
    YoursIsAGrant,
    UnknownIsReleased,
    NoteStays,
}

impl Bounds {
    pub(super) fn two(title: &'static str, mishaps: u8, kinds: &'static [Kind]) -> Self {
        let each = Duration::from_millis(1);
        Self {
            title,
            replicas: 2,
            to: To::Anyone,
            otherwise: Otherwise::LeadOn,
            within: each * 2,
            plan: crate::handoff::each(each),
            ttl: 1,
            terms: 2,
            mishaps,
            kinds,
            ticks: 8,
            mutation: Mutation::None,
        }
    }

    pub(super) fn three() -> Self {
        Self { replicas: 3, ..Self::two("three", 0, &[]) }
    }

    /// Time for three releases, if two are in trouble.
    pub(super) fn slow_to_commit(mut self) -> Self {
        self.plan.commit = Duration::from_millis(3);
        self.ticks += 2;
        self
    }
}
