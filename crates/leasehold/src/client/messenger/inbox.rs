//! Reading this replica's messages.

use super::MessengerMsg;
use crate::{client::handle::StoreHandle, observe::telemetry, support::seed};
use leasehold_core::{NameSet, ReplicaId};
use ractor::ActorRef;
use std::time::Duration;
use tokio::task::AbortHandle;

/// Reads messages until it is aborted.
pub(super) fn read(
    store: StoreHandle,
    replica: ReplicaId,
    leases: NameSet,
    me: ActorRef<MessengerMsg>,
) -> AbortHandle {
    let task = tokio::spawn(async move {
        let mut backoff = leasehold_core::backoff::Backoff::new(
            Duration::from_millis(200),
            Duration::from_secs(10),
            seed::fresh(),
        );
        loop {
            match store.inbox_about(&replica, leases.clone()).await {
                Ok(mut inbox) => {
                    backoff.reset();
                    while let Some(message) = inbox.next().await {
                        if me.cast(MessengerMsg::Received(message)).is_err() {
                            return;
                        }
                    }
                }
                Err(error) => telemetry::inbox_failed(&error),
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    });
    task.abort_handle()
}
