//! Messages between replicas. They only speed things up: the record in the store decides who holds a lease.

use crate::{LeaseName, ReplicaId, TraceContext, notify_on_drop::NotifyOnDrop};
use std::{fmt, sync::Arc, time::Duration};
use tokio::sync::{Notify, mpsc};

/// The largest message body, in bytes.
pub const MAX_MESSAGE_BYTES: usize = 64 * 1024;
/// How many messages the store keeps for an inbox. Beyond that, the store drops the oldest. An open inbox
/// buffers as many, and drops new messages while its buffer is full.
pub const MAX_MESSAGES: usize = 256;
/// How long an unread message is kept.
pub const MAX_MESSAGE_AGE: Duration = Duration::from_secs(60);

/// One message. Delivery is best effort, at most once, and in no guaranteed order.
#[derive(Clone, PartialEq, Eq)]
pub struct Message {
    /// The claimed sender. Anyone with access to the store can write any name here.
    pub from: ReplicaId,
    /// The lease that the message is about.
    pub lease: LeaseName,
    /// The type of the body. Readers ignore unknown kinds.
    pub kind: Arc<str>,
    /// The payload, of at most [`MAX_MESSAGE_BYTES`].
    pub body: Arc<[u8]>,
    /// The trace that the message belongs to.
    pub trace: TraceContext,
}

/// Shows the size of the body, not its contents.
impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Message({} from {} about {}, {} bytes)", self.kind, self.from, self.lease, self.body.len())
    }
}

/// The messages for one replica, as they arrive. Dropping it closes the inbox.
#[derive(Debug)]
pub struct Inbox {
    messages: mpsc::Receiver<Message>,
    /// Tells the store that the inbox was dropped. Declared last, so that the channel is already closed when
    /// the store looks at it.
    #[allow(dead_code, reason = "held for its drop")]
    drop_notifier: Option<NotifyOnDrop>,
}

impl Inbox {
    /// Creates an inbox, and the sender that its store uses. The store drops messages that do not fit.
    #[must_use]
    pub fn open() -> (mpsc::Sender<Message>, Self) {
        let (message_tx, messages) = mpsc::channel(MAX_MESSAGES);
        (message_tx, Self { messages, drop_notifier: None })
    }

    /// Makes the inbox notify `on_drop` when it is dropped.
    pub(crate) fn notify_on_drop(self, on_drop: Arc<Notify>) -> Self {
        Self { drop_notifier: Some(NotifyOnDrop(on_drop)), ..self }
    }

    /// Receives the next message, or `None` once the store is closed. Cancel safe.
    pub async fn next(&mut self) -> Option<Message> {
        self.messages.recv().await
    }
}
