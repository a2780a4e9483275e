//! A hold whose settings have been checked, and whose task has not been spawned yet.
//!
//! A *hold* is one use of a lease. It stays pending in the node's backlog while the store is saturated.

use super::{
    handle::HoldHandle,
    holding::WorkSite,
    inbox::Inbox,
    shutdown::Owner,
    task::{HoldArgs, HoldTask},
    telemetry::HoldTelemetry,
    wait::Wait,
};
use crate::{
    client::admission::UnsentRequest,
    locks::{acquisition::AcquireOptions, holding::holder::Settings},
    node::{
        Node,
        queue::{Caller, Demand, LeaseChoice, Ticket},
    },
    observe::standing::Standings,
    term::WorkState,
};
use leasehold_core::LeaseName;
use std::sync::Arc;
use tracing::Span;

/// Everything needed to spawn a [`HoldTask`].
pub(super) struct PendingHold {
    pub(super) node: Node,
    pub(super) choice: LeaseChoice,
    pub(super) demand: Demand,
    pub(super) wait: Wait,
    pub(super) options: AcquireOptions,
    pub(super) settings: Settings,
    /// A lease that the calling work holds, and whose name sorts after the requested one. That violates the
    /// lock order, so a long wait is logged as a possible deadlock.
    pub(super) outer_lease: Option<Box<LeaseName>>,
    /// The state that the holds of all leases share, if the work needs several.
    pub(super) shared_work: Option<Arc<WorkState>>,
    pub(super) site: WorkSite,
    pub(super) owner: Owner,
    /// Whether a shutdown of the node stops the hold. Otherwise the shutdown only waits for it.
    pub(super) obeys_shutdown: bool,
    /// The span in which the task runs.
    pub(super) span: Span,
    /// Set if the hold has waited in the backlog, because that time is a part of its wait.
    pub(super) telemetry: Option<HoldTelemetry>,
}

impl PendingHold {
    /// Registers the hold with its node. Returns `None` if the node has ended, or its shutdown refuses the
    /// hold.
    pub(super) fn open_inbox(&self) -> Option<Inbox> {
        Inbox::open(self.node.context(), self.owner.clone(), self.obeys_shutdown)
    }

    /// Returns whether the hold will ask the store, and not only queue behind other callers of its lease.
    pub(super) fn makes_request(&self) -> bool {
        !self.wait.joins_queue() || !self.node.queues().is_in_use(&self.choice)
    }

    /// Joins the queue, and spawns the task, which drops `unsent` when it begins.
    pub(super) fn spawn(self, inbox: Inbox, unsent: Option<UnsentRequest>) -> HoldHandle {
        // Take the queue position before spawning, because tasks do not start in the order in which they are
        // spawned.
        let ticket = self.wait.joins_queue().then(|| {
            let caller = Caller { demand: self.demand, on_event: inbox.callback() };
            Ticket::take(&inbox.ctx, self.node.queues(), &self.choice, caller)
        });
        let (feed, standings) = Standings::open();
        let args = Box::new(HoldArgs {
            unsent,
            wait: self.wait,
            telemetry: self.telemetry,
            outer_lease: self.outer_lease,
            choice: self.choice,
            priority: self.demand.priority,
            options: self.options,
            settings: self.settings,
            standings: feed,
        });
        let task = HoldTask { ticket, shared_work: self.shared_work, inbox };
        HoldHandle::spawn(task, args, self.site, standings, self.span)
    }
}
