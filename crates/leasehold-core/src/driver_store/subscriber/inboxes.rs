//! The open inboxes of a process on one store.
//!
//! An inbox receives the messages for one replica id. This module does no I/O: it tracks whose messages the
//! subscriber task must fetch, and routes the fetched ones.

use crate::{Inbox, Message, NameSet, ReplicaId, driver_store::messages::Interest};
use std::{collections::BTreeSet, sync::Arc};
use tokio::sync::{Notify, mpsc};

/// The open inboxes, and the replicas that may have unread messages.
#[derive(Debug, Default)]
pub(super) struct Inboxes {
    open: Vec<OpenInbox>,
    unread: BTreeSet<ReplicaId>,
    drop_signal: Arc<Notify>,
}

/// The sending side of one inbox.
#[derive(Debug)]
struct OpenInbox {
    replica: ReplicaId,
    /// The leases whose messages the inbox accepts; `None` for all.
    leases: Option<NameSet>,
    sender: mpsc::Sender<Message>,
}

impl Inboxes {
    /// Opens an inbox, and marks its replica as unread, because messages may already be waiting.
    pub(super) fn open(&mut self, replica: ReplicaId, leases: Option<NameSet>) -> Inbox {
        let (sender, inbox) = Inbox::open();
        self.unread.insert(replica.clone());
        self.open.push(OpenInbox { replica, leases, sender });
        inbox.notify_on_drop(self.drop_signal.clone())
    }

    /// Removes the inboxes that were dropped. Returns whether there were any.
    pub(super) fn sweep(&mut self) -> bool {
        let previous_len = self.open.len();
        self.open.retain(|inbox| !inbox.sender.is_closed());
        self.open.len() < previous_len
    }

    /// Returns the signal that an inbox was dropped, after which the caller should [sweep](Self::sweep).
    pub(super) fn drop_signal(&self) -> Arc<Notify> {
        self.drop_signal.clone()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn is_open(&self, replica: &ReplicaId) -> bool {
        self.inboxes_of(replica).next().is_some()
    }

    /// Returns the replica of each inbox, possibly with duplicates.
    pub(super) fn recipients(&self) -> impl Iterator<Item = &ReplicaId> {
        self.open.iter().map(|inbox| &inbox.replica)
    }

    /// Marks the messages of every replica as unread.
    pub(super) fn reread_all(&mut self) {
        self.unread.extend(self.open.iter().map(|inbox| inbox.replica.clone()));
    }

    /// Marks the messages of one replica as unread.
    pub(super) fn reread(&mut self, replica: ReplicaId) {
        self.unread.insert(replica);
    }

    /// Takes the unread replicas, and returns those that still have an open inbox. If fetching their messages
    /// fails, call [`reread`](Self::reread).
    pub(super) fn take_unread(&mut self) -> Vec<ReplicaId> {
        let unread = std::mem::take(&mut self.unread);
        unread.into_iter().filter(|replica| self.is_open(replica)).collect()
    }

    /// Returns the leases whose messages the inboxes of a replica accept, or `None` if one accepts all.
    pub(super) fn interest(&self, replica: &ReplicaId) -> Interest {
        self.inboxes_of(replica).map(|inbox| inbox.leases.clone()).collect()
    }

    /// Delivers each message to the replica's newest inbox that accepts the message's lease, or to its newest
    /// inbox if none does. A full inbox drops the message, so that a slow reader does not use up memory.
    pub(super) fn deliver(&self, replica: &ReplicaId, messages: impl IntoIterator<Item = Message>) {
        for message in messages {
            let accepts_lease = |inbox: &&OpenInbox| {
                inbox.leases.as_ref().is_none_or(|leases| leases.contains(&message.lease))
            };
            if let Some(inbox) =
                self.inboxes_of(replica).find(accepts_lease).or_else(|| self.inboxes_of(replica).next())
            {
                let _ = inbox.sender.try_send(message);
            }
        }
    }

    /// Returns the open inboxes of a replica, the newest first.
    fn inboxes_of(&self, replica: &ReplicaId) -> impl Iterator<Item = &OpenInbox> {
        self.open.iter().rev().filter(move |inbox| inbox.replica == *replica && !inbox.sender.is_closed())
    }
}
