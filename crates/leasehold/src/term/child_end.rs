//! Decides how an actor has ended that stops because a linked child has ended.

use super::forest::Role;
use crate::{observe::telemetry::actor_label, support::supervision::is_kill};
use ractor::{ActorCell, SupervisionEvent};

/// The end of a child, unless that child has drained or has given a reason for its stop.
pub(super) struct ChildEnd {
    child: ActorCell,
    cause: Cause,
    had_children: bool,
    /// Whether the worker had been asked to stop before the parent heard of this.
    was_asked: bool,
}

enum Cause {
    Failed(String),
    Killed,
    /// The child has stopped without a reason. It would have done so too if a child of its own had failed.
    Unexplained,
}

pub(super) enum ParentEnd {
    Finished,
    Failed(String),
    Killed,
    Unknown,
}

impl ChildEnd {
    pub(super) fn of(event: &SupervisionEvent, had_children: bool, was_asked: bool) -> Option<Self> {
        let cause = match event {
            SupervisionEvent::ActorFailed(_, error) => Cause::Failed(error.to_string()),
            SupervisionEvent::ActorTerminated(_, _, None) => Cause::Unexplained,
            SupervisionEvent::ActorTerminated(_, _, Some(reason)) if is_kill(reason) => Cause::Killed,
            _ => return None,
        };
        Some(Self { child: event.actor_cell()?.clone(), cause, had_children, was_asked })
    }

    pub(super) const fn is_unexplained(&self) -> bool {
        matches!(self.cause, Cause::Unexplained)
    }

    /// Whether no failure can lie behind it.
    pub(super) const fn is_orderly(&self) -> bool {
        self.is_unexplained() && !self.had_children
    }

    /// `is_asked` says whether the worker had been asked to stop when the parent began to.
    pub(super) fn parent_end(self, role: Role, is_asked: bool) -> ParentEnd {
        let child = actor_label(&self.child);
        // The request to stop has overtaken the probe, so the parent may well have recovered.
        let is_overtaken = is_asked && !self.was_asked;
        let is_unasked_worker = role != Role::Child && !is_asked && !self.was_asked;
        let failure =
            |how| ParentEnd::Failed(format!("it was not asked to stop, but its linked child {child} {how}"));
        match self.cause {
            _ if is_overtaken && role == Role::Tree => ParentEnd::Unknown,
            Cause::Failed(error) => ParentEnd::Failed(format!("a linked child failed: {child}: {error}")),
            Cause::Killed if is_unasked_worker => failure("was killed"),
            Cause::Killed => ParentEnd::Killed,
            Cause::Unexplained if is_unasked_worker => {
                failure("has stopped without a reason, as it does if an actor below it fails")
            }
            Cause::Unexplained if is_overtaken || self.had_children => ParentEnd::Unknown,
            Cause::Unexplained => ParentEnd::Finished,
        }
    }
}
