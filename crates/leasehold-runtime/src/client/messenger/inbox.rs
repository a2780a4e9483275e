//! The task that receives the messages which other replicas send through the store.

use super::MessengerMsg;
use crate::{client::handle::StoreHandle, observe::telemetry};
use leasehold_core::{
    NameSet, ReplicaId,
    internal::sync::{AbortOnDrop, spawn},
};
use ractor::ActorRef;
use std::time::Duration;

/// The first pause before the inbox is reopened.
const FIRST_REOPEN_PAUSE: Duration = Duration::from_millis(200);
/// The longest pause before the inbox is reopened.
const MAX_REOPEN_PAUSE: Duration = Duration::from_secs(10);

/// Spawns a task that forwards messages to the messenger, and reopens the inbox whenever it fails or ends.
/// `leases` is the shared set of leases whose messages have a reader on this node.
pub(super) fn read(
    store: StoreHandle,
    replica: ReplicaId,
    leases: NameSet,
    messenger: ActorRef<MessengerMsg>,
) -> AbortOnDrop {
    let task = spawn(async move {
        let mut pauses = store.pauses(FIRST_REOPEN_PAUSE, MAX_REOPEN_PAUSE);
        loop {
            match store.inbox_about(&replica, leases.clone()).await {
                Ok(mut inbox) => {
                    pauses.reset();
                    while let Some(message) = inbox.next().await {
                        if messenger.cast(MessengerMsg::Received(message)).is_err() {
                            return;
                        }
                    }
                }
                Err(error) => telemetry::inbox_failed(&error),
            }
            pauses.pause().await;
        }
    });
    task.into()
}
