//! The store client's mailbox, in which messages that arrive together share one wake-up.
//!
//! A message through ractor costs more than most of this actor's handlers, and each hold sends five. So they
//! wait in a list, and ractor only gets a [`StoreClientMsg::Wake`] when that list is no longer empty.
//!
//! A burst of callers can list thousands of messages. A renewal or its answer that waited behind them would be
//! handled too late, so these are [`Urgent`], and go first.

use super::{StoreClientMsg, tenure_id::TenureId};
use leasehold_core::{Moment, Renew, internal::sync::lock};
use ractor::{ActorRef, ActorStatus};
use std::{
    collections::VecDeque,
    fmt,
    future::poll_fn,
    sync::{Arc, Mutex},
    task::Poll,
};

/// After a burst, an empty list keeps room for this many messages.
const KEPT_CAPACITY: usize = 256;
/// One hold sends at most so many messages at once. More show that the node is busy.
const MAX_MESSAGES_OF_HOLD: usize = 3;
/// For how many wake-ups a node then counts as busy.
const BUSY_WAKES: u8 = 16;

/// A message that is handled before all others.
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

/// What the store client handles next.
#[allow(
    clippy::large_enum_variant,
    reason = "it is only returned, and a box would cost each message an allocation"
)]
pub(super) enum Next {
    Urgent(Urgent),
    Msg(StoreClientMsg),
}

/// The store client has ended, and the message was dropped.
#[derive(Debug, thiserror::Error)]
#[error("the store client has ended")]
pub(crate) struct Ended;

/// The messages that wait. No message is dropped under their lock, because its drop may send another.
#[derive(Default)]
struct Lists {
    urgent: VecDeque<Urgent>,
    messages: VecDeque<StoreClientMsg>,
    /// Whether a `Wake` is on its way that will find the messages which are listed now.
    is_wake_sent: bool,
    /// For how many more wake-ups the node counts as busy.
    busy_wakes: u8,
    is_closed: bool,
}

impl Lists {
    fn is_worth_gathering(&self) -> bool {
        self.busy_wakes > 0 && self.urgent.is_empty()
    }
}

/// Puts the task behind those that are ready. tokio's `yield_now` would also wait for a poll of the sockets.
async fn requeue() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// The messages for one store client. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Mailbox(Arc<Mutex<Lists>>);

impl Mailbox {
    /// Returns how many messages the actor must take now. A later one wakes it again.
    ///
    /// Tokio runs a woken task before the others that are ready, so the actor would mostly find one message.
    /// On a busy node, it therefore lets those tasks go first.
    pub(super) async fn gather(&self) -> usize {
        if lock(&self.0).is_worth_gathering() {
            requeue().await;
        }
        let mut lists = lock(&self.0);
        lists.is_wake_sent = false;
        let count = lists.urgent.len() + lists.messages.len();
        lists.busy_wakes =
            if count > MAX_MESSAGES_OF_HOLD { BUSY_WAKES } else { lists.busy_wakes.saturating_sub(1) };
        count
    }

    pub(super) fn next(&self) -> Option<Next> {
        let mut lists = lock(&self.0);
        if let Some(urgent) = lists.urgent.pop_front() {
            return Some(Next::Urgent(urgent));
        }
        let msg = lists.messages.pop_front()?;
        if lists.messages.is_empty() {
            lists.messages.shrink_to(KEPT_CAPACITY);
        }
        Some(Next::Msg(msg))
    }

    /// Drops the messages that wait, and refuses later ones.
    pub(super) fn close(&self) {
        let closed = Lists { is_closed: true, ..Lists::default() };
        let lists = std::mem::replace(&mut *lock(&self.0), closed);
        drop(lists);
    }
}

/// The address of a store client.
#[derive(Clone)]
pub(crate) struct StoreClientRef {
    actor: ActorRef<StoreClientMsg>,
    mailbox: Mailbox,
}

impl StoreClientRef {
    pub(super) const fn new(actor: ActorRef<StoreClientMsg>, mailbox: Mailbox) -> Self {
        Self { actor, mailbox }
    }

    pub(crate) const fn actor(&self) -> &ActorRef<StoreClientMsg> {
        &self.actor
    }

    pub(super) fn has_ended(&self) -> bool {
        self.actor.get_status() >= ActorStatus::Draining
    }

    /// Sends a message, which is handled after those that were sent before.
    pub(crate) fn cast(&self, msg: StoreClientMsg) -> Result<(), Ended> {
        self.add(|lists| lists.messages.push_back(msg))
    }

    pub(super) fn cast_urgent(&self, msg: Urgent) {
        let _ = self.add(|lists| lists.urgent.push_back(msg));
    }

    fn add(&self, push: impl FnOnce(&mut Lists)) -> Result<(), Ended> {
        let mut lists = lock(&self.mailbox.0);
        if lists.is_closed || self.has_ended() {
            // Unlock before the message is dropped.
            drop(lists);
            return Err(Ended);
        }
        push(&mut lists);
        let is_wake_sent = std::mem::replace(&mut lists.is_wake_sent, true);
        drop(lists);
        if is_wake_sent { Ok(()) } else { self.actor.cast(StoreClientMsg::Wake).map_err(|_| Ended) }
    }
}

impl fmt::Debug for StoreClientRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.actor.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Node, support::reply::Reply};
    use leasehold_core::LeaseName;
    use std::time::Duration;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn an_urgent_message_goes_ahead_of_a_burst_whose_memory_is_then_freed() {
        let node = Node::connect("memory:").await.unwrap();
        let client = &node.context().store_client;
        let burst = 4 * KEPT_CAPACITY;
        for _ in 0..burst {
            client.cast(StoreClientMsg::SendRenewals).unwrap();
        }
        client.cast_urgent(Urgent::RenewalsDue);
        assert!(matches!(client.mailbox.next(), Some(Next::Urgent(_))));
        assert_eq!(std::iter::from_fn(|| client.mailbox.next()).count(), burst);
        assert!(lock(&client.mailbox.0).messages.capacity() <= KEPT_CAPACITY);
    }

    #[tokio::test]
    async fn a_killed_store_client_drops_its_messages_and_refuses_later_ones() {
        let node = Node::connect("memory:").await.unwrap();
        let client = &node.context().store_client;
        let (answer_tx, answer_rx) = oneshot::channel();
        let done = Reply::new(move |answer| drop(answer_tx.send(answer)));
        let name = LeaseName::new("l").unwrap();
        client.cast(StoreClientMsg::Inspect { name, within: Duration::ZERO, done }).unwrap();
        client.actor.kill();
        answer_rx.await.unwrap_err();
        client.cast(StoreClientMsg::SendRenewals).unwrap_err();
    }
}
