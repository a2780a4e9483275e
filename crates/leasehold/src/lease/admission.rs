//! The time before a hold joins its queue, if the store is saturated.

use super::{
    deadline::{ANSWER_WITHIN, time_for_answer},
    inbox::{Inbox, Msg},
    request::{Abandoned, next_unless_stopped},
};
use crate::{
    acquisition::AcquireOptions,
    client::admission::{BacklogEntry, QUICK_ANSWER},
    node::Node,
    queue::{Caller, LeaseChoice, Ticket},
    support::reply::Reply,
};
use leasehold_core::{
    StoreError, StoreErrorKind, Verb,
    campaign::{Defeat, Obstacle, Patience},
};
use std::time::Duration;
use tokio::sync::oneshot;

/// A hold in the backlog of its node.
pub(super) struct PendingAdmission {
    entry: BacklogEntry,
    is_exclusive: bool,
    ticket: oneshot::Receiver<Option<Ticket>>,
}

impl PendingAdmission {
    /// `caller` is `None` for a hold that needs no ticket.
    pub(super) fn enqueue(
        node: Node,
        inbox: &Inbox,
        wanted: LeaseChoice,
        caller: Option<Caller>,
    ) -> Box<Self> {
        let queue = caller.is_some().then(|| wanted.roster.clone());
        let is_exclusive = caller.as_ref().is_none_or(|caller| !caller.demand.access.is_shared());
        let (sender, ticket) = oneshot::channel();
        let on_admission = inbox.callback(|()| Msg::Admitted);
        let start = Reply::new(move |()| {
            // The task must hear of this before any news of the queue.
            on_admission.call(());
            let ticket = caller.map(|caller| Ticket::take(node.context(), node.queues(), &wanted, caller));
            let _ = sender.send(ticket);
        });
        Box::new(Self {
            is_exclusive,
            entry: inbox.ctx.store.admission().enqueue(&inbox.ctx.own, queue, start),
            ticket,
        })
    }

    pub(super) async fn wait(
        mut self: Box<Self>,
        inbox: &mut Inbox,
        options: &AcquireOptions,
    ) -> Result<Option<Ticket>, Abandoned> {
        let end_of_wait = match options.patience {
            Patience::Forever => None,
            Patience::Try => Some(options.begun),
            Patience::Until(end) => Some(end),
        };
        for least in [Duration::ZERO, QUICK_ANSWER, ANSWER_WITHIN, time_for_answer(&inbox.ctx, options)] {
            let deadline = end_of_wait.map(|end| end.max(options.begun.after(least)));
            while deadline.is_none_or(|deadline| inbox.ctx.now() < deadline) {
                if matches!(next_unless_stopped(inbox, deadline).await?, Msg::Admitted) {
                    return (&mut self.ticket).await.map_err(|_| Abandoned::Stopped);
                }
            }
            if least.is_zero() {
                if self.is_exclusive {
                    self.entry.leave_queue();
                }
                continue;
            }
            // More time is for a slow store or a burst. In a lasting overload, it would only delay the recovery.
            if inbox.ctx.store.admission().is_overloaded() {
                break;
            }
        }
        let kind = StoreErrorKind::TimedOut(inbox.ctx.now().since(options.begun));
        let error = StoreError::new(kind, Verb::Acquire, inbox.ctx.store.address());
        let error = error.on(&options.name).with_unknown(false).because(NotAdmitted);
        Err(Abandoned::Defeat(if options.patience == Patience::Try {
            Defeat::Store(error)
        } else {
            Defeat::TimedOut { last: Some(Obstacle::Store(error)) }
        }))
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the request was never sent, because the store does not keep up with those of this node")]
struct NotAdmitted;
