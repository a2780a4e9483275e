//! Routes the store's wake-ups to the queues of this node.

use super::MessengerMsg;
use crate::{client::handle::StoreHandle, observe::telemetry, support::reply::Callback};
use leasehold_core::{
    AttemptId, Verb,
    internal::{
        roster::{QueuePrefix, WakeUp},
        sync::{AbortOnDrop, spawn},
    },
};
use ractor::ActorRef;
use std::{collections::BTreeMap, time::Duration};

/// The first and the longest pause before the node subscribes again.
const FIRST_REOPEN_PAUSE: Duration = Duration::from_secs(1);
const MAX_REOPEN_PAUSE: Duration = Duration::from_secs(60);

/// Receives a wake-up, or `None` if the node cannot subscribe to them.
pub(crate) type OnWakeUp = Callback<Option<WakeUp>>;

#[derive(Default)]
pub(super) struct Sleepers {
    /// The entries that can be woken. Those of one queue are adjacent, and any of them reaches it.
    entries: BTreeMap<AttemptId, OnWakeUp>,
    /// The task that receives the wake-ups. It starts when the first queue falls asleep.
    task: Option<AbortOnDrop>,
    /// Whether the last attempt to subscribe has failed.
    is_deaf: bool,
}

impl Sleepers {
    pub(super) fn add(&mut self, id: AttemptId, on_wake_up: OnWakeUp) {
        self.entries.insert(id, on_wake_up);
    }

    pub(super) fn remove(&mut self, id: AttemptId) {
        self.entries.remove(&id);
    }

    /// Makes sure that a queue which has fallen asleep gets its wake-ups, or learns that there are none.
    pub(super) fn on_sleep(
        &mut self,
        queue: QueuePrefix,
        store: &StoreHandle,
        messenger: &ActorRef<MessengerMsg>,
    ) {
        store.shared().on_sleep();
        if self.task.is_none() {
            self.task = Some(spawn(receive(store.clone(), messenger.clone())).into());
        }
        if self.is_deaf {
            self.tell(queue, None);
        }
    }

    pub(super) fn deliver(&mut self, wake_up: Option<WakeUp>) {
        self.is_deaf = wake_up.is_none();
        if let Some(WakeUp::Near { queue, .. }) = wake_up {
            return self.tell(queue, wake_up);
        }
        let mut previous_queue = None;
        for (id, on_wake_up) in &self.entries {
            if previous_queue.replace(id.queue_prefix()) != Some(id.queue_prefix()) {
                on_wake_up.call(wake_up);
            }
        }
    }

    fn tell(&self, queue: QueuePrefix, wake_up: Option<WakeUp>) {
        let mut lowest_id = [0; 16];
        lowest_id[..queue.len()].copy_from_slice(&queue);
        if let Some((id, on_wake_up)) = self.entries.range(AttemptId::from_bytes(lowest_id)..).next()
            && id.queue_prefix() == queue
        {
            on_wake_up.call(wake_up);
        }
    }

    pub(super) fn close(&mut self) {
        self.entries.clear();
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

/// Forwards the wake-ups to the messenger, and subscribes again whenever that fails or ends.
async fn receive(store: StoreHandle, messenger: ActorRef<MessengerMsg>) {
    let mut pauses = store.pauses(FIRST_REOPEN_PAUSE, MAX_REOPEN_PAUSE);
    loop {
        match store.ask(Verb::Inbox, || store.shared().wake_ups()).await {
            Ok(Some(mut wake_ups)) => {
                pauses.reset();
                while let Some(wake_up) = wake_ups.next().await {
                    let _ = messenger.cast(MessengerMsg::Woken(Some(wake_up)));
                }
            }
            Ok(None) => {}
            Err(error) => telemetry::wake_ups_failed(&error),
        }
        let _ = messenger.cast(MessengerMsg::Woken(None));
        pauses.pause().await;
    }
}
