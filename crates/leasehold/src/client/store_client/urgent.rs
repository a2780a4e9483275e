//! A priority channel to the store client, for messages about renewals.
//!
//! A burst of callers can put thousands of messages into the mailbox. A renewal or its answer that queued
//! behind them would be handled too late.

use super::{StoreClientMsg, tenure_id::TenureId};
use leasehold_core::{Moment, Renew};
use ractor::ActorRef;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

/// A message that is handled before the next message in the mailbox.
pub(super) enum Urgent {
    /// Renewals may be due.
    RenewalsDue,
    /// The store has answered a batch of renewals, successfully or not.
    RenewalsAnswered(Vec<RenewalAnswer>),
}

/// The store's answer to the renewal of one lease.
pub(super) struct RenewalAnswer {
    pub(super) id: TenureId,
    /// When the renewal was sent.
    pub(super) sent: Moment,
    pub(super) answer: Renew,
}

#[derive(Clone)]
pub(super) struct UrgentSender {
    sender: UnboundedSender<Urgent>,
    client: ActorRef<StoreClientMsg>,
}

pub(super) fn channel(client: ActorRef<StoreClientMsg>) -> (UrgentSender, UnboundedReceiver<Urgent>) {
    let (sender, receiver) = mpsc::unbounded_channel();
    (UrgentSender { sender, client }, receiver)
}

impl UrgentSender {
    /// Queues the message, and wakes the store client in case its mailbox is empty.
    pub(super) fn send(&self, msg: Urgent) {
        let _ = self.sender.send(msg);
        let _ = self.client.cast(StoreClientMsg::Urgent);
    }
}
