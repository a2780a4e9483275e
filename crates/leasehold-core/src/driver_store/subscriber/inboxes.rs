//! The open inboxes of a process on one store.

use crate::{Inbox, Message, NameSet, ReplicaId, driver_store::messages::Interest};
use std::{collections::BTreeSet, sync::Arc};
use tokio::sync::{Notify, mpsc};

/// The open inboxes, and the replicas that may have unread messages.
#[derive(Debug, Default)]
pub(super) struct Inboxes {
    open: Vec<Reader>,
    unread: BTreeSet<ReplicaId>,
    left: Arc<Notify>,
}

#[derive(Debug)]
struct Reader {
    me: ReplicaId,
    leases: Option<NameSet>,
    slot: mpsc::Sender<Message>,
}

impl Inboxes {
    /// Opens an inbox. Messages that already wait must be read.
    pub(super) fn open(&mut self, me: ReplicaId, leases: Option<NameSet>) -> Inbox {
        let (slot, inbox) = Inbox::open();
        self.unread.insert(me.clone());
        self.open.push(Reader { me, leases, slot });
        inbox.notify_on_drop(self.left.clone())
    }

    /// Removes the inboxes that were dropped. Returns whether there were any.
    pub(super) fn sweep(&mut self) -> bool {
        let before = self.open.len();
        self.open.retain(|reader| !reader.slot.is_closed());
        self.open.len() < before
    }

    /// Notified when an inbox is dropped: it is time to [sweep](Self::sweep).
    pub(super) fn drop_signal(&self) -> Arc<Notify> {
        self.left.clone()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn is_open(&self, me: &ReplicaId) -> bool {
        self.of(me).next().is_some()
    }

    pub(super) fn readers(&self) -> impl Iterator<Item = &ReplicaId> {
        self.open.iter().map(|reader| &reader.me)
    }

    /// Every replica may have unread messages.
    pub(super) fn reread_all(&mut self) {
        self.unread.extend(self.open.iter().map(|reader| reader.me.clone()));
    }

    /// This replica may have unread messages.
    pub(super) fn reread(&mut self, me: ReplicaId) {
        self.unread.insert(me);
    }

    /// The replicas whose messages must be fetched. After a failure, call [`reread`](Self::reread).
    pub(super) fn take_unread(&mut self) -> Vec<ReplicaId> {
        let unread = std::mem::take(&mut self.unread);
        unread.into_iter().filter(|me| self.is_open(me)).collect()
    }

    pub(super) fn interest(&self, me: &ReplicaId) -> Interest {
        self.of(me).map(|reader| reader.leases.clone()).collect()
    }

    /// Puts each message into the newest inbox of a replica that names its lease, or else into the newest. A full inbox drops
    /// it, so that a slow reader does not use up memory.
    pub(super) fn deliver(&self, me: &ReplicaId, messages: impl IntoIterator<Item = Message>) {
        for message in messages {
            let wants = |reader: &&Reader| {
                reader.leases.as_ref().is_none_or(|leases| leases.contains(&message.lease))
            };
            if let Some(reader) = self.of(me).find(wants).or_else(|| self.of(me).next()) {
                let _ = reader.slot.try_send(message);
            }
        }
    }

    fn of(&self, me: &ReplicaId) -> impl Iterator<Item = &Reader> {
        self.open.iter().rev().filter(move |reader| reader.me == *me && !reader.slot.is_closed())
    }
}
