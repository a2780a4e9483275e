//! Logs a long wait for a lease, and describes the holders that cause it.

use crate::{
    locks::acquisition::warn_of_other_form,
    node::{context::Context, queue::Ticket},
};
use leasehold_core::{Held, LeaseName, Moment, Obstacle, store::Sharers};
use std::time::Duration;

/// How long a caller waits before that is logged.
const LOG_AFTER: Duration = Duration::from_secs(30);
/// Replaces [`LOG_AFTER`] for a wait that violates the lock order, and so may be part of a deadlock.
const OUT_OF_ORDER_LOG_AFTER: Duration = Duration::from_secs(10);
/// Replaces [`LOG_AFTER`] if the name is held in its other form. Shorter waits have that cause in their errors.
const OTHER_FORM_LOG_AFTER: Duration = Duration::from_secs(1);
/// The maximum number of sharers (holders of a shared lease) that an error message lists.
const MAX_NAMED_SHARERS: usize = 5;

/// Logs one message if a wait lasts too long.
pub(super) struct LongWait {
    begun: Moment,
    /// When to log the wait, or `None` once it has been logged.
    pub(super) log_at: Option<Moment>,
    /// A lease that the waiting work already holds, in violation of the lock order (ascending by name).
    outer_lease: Option<Box<LeaseName>>,
}

impl LongWait {
    /// Starts timing a wait. `outer_lease` is held by the work that waits, and sorts after the requested
    /// lease.
    pub(super) fn new(begun: Moment, outer_lease: Option<Box<LeaseName>>) -> Self {
        let threshold = if outer_lease.is_some() { OUT_OF_ORDER_LOG_AFTER } else { LOG_AFTER };
        Self { begun, log_at: Some(begun.after(threshold)), outer_lease }
    }

    /// Logs the wait early if `held` is a semaphore or a lock of the same name, because that is rarely intended.
    pub(super) fn on_refused(&mut self, now: Moment, lease: &LeaseName, held: &Held) {
        let is_due = self.log_at.is_some() && now.since(self.begun) >= OTHER_FORM_LOG_AFTER;
        if is_due && warn_of_other_form(lease, held) {
            self.log_at = None;
        }
    }

    /// Logs the wait if it has lasted long enough. Waiting for another replica is normal, but a holder on
    /// this replica gets a warning, because the two callers may be waiting for each other.
    pub(super) fn log_if_due(&mut self, ctx: &Context, lease: &LeaseName, ticket: &Ticket) {
        let now = ctx.now();
        let is_due = self.log_at.is_some_and(|at| at <= now);
        if !is_due {
            return;
        }
        self.log_at = None;
        let Some(Obstacle::Held(Held { by: holder, fence, .. })) = ticket.obstacle() else {
            // No holder is known, so check again later. Store failures are logged by the request itself.
            self.log_at = Some(now.after(LOG_AFTER));
            return;
        };

        let waited_s = now.since(self.begun).as_secs();
        let because = if holder.is_shared() { ticket.blocker().map(tracing::field::display) } else { None };
        if let Some(outer_lease) = &self.outer_lease {
            tracing::warn!(
                target: "leasehold::lease::long_wait",
                %lease, %outer_lease, %holder, %fence, waited_s, because,
                "work waits for a lease whose name sorts before one that it holds, which can deadlock with a hold of both names; \
                 let the outer name sort first, or take both in one hold"
            );
        } else if holder == ctx.replica {
            tracing::warn!(target: "leasehold::lease::long_wait", %lease, %holder, %fence, waited_s, "still waiting for the lease, which this replica itself holds");
        } else {
            tracing::info!(target: "leasehold::lease::long_wait", %lease, %holder, %fence, waited_s, because, "still waiting for the lease");
        }
    }
}

/// Describes the holders of a shared lease, for the error message of an exclusive caller. The store lists
/// them in a limited number of entries, called *seats*.
pub(super) fn describe_sharers(sharers: &Sharers) -> String {
    let mut replicas: Vec<String> = sharers.seats.iter().map(ToString::to_string).collect();
    replicas.dedup();
    if replicas.is_empty() {
        return "it had more sharers than seats, so it ends only by expiry".to_owned();
    }
    let others = if sharers.has_more || replicas.len() > MAX_NAMED_SHARERS { ", and more" } else { "" };
    let overdue = if sharers.overdue.is_some() { ", which may have crashed" } else { "" };
    replicas.truncate(MAX_NAMED_SHARERS);
    format!("it is shared by {}{others}{overdue}", replicas.join(", "))
}
