//! Keeping a watch open.

use super::WatcherMsg;
use crate::{client::calls::ask_within, observe::telemetry, support::seed};
use leasehold_core::{
    LeaseRecord, Scope, SharedStore, StoreError, Verb, Watch, WatchEvent, backoff::Backoff,
};
use ractor::ActorRef;
use std::time::Duration;
use tokio::task::AbortHandle;

/// The timeout for opening a watch.
const OPENING: Duration = Duration::from_secs(10);

/// Keeps one watch open until it is aborted, and sends its states to `me`.
pub(super) fn listen(
    store: SharedStore,
    scope: Scope,
    me: ActorRef<WatcherMsg>,
    message: impl Fn(LeaseRecord) -> WatcherMsg + Send + Sync + 'static,
) -> AbortHandle {
    let task = tokio::spawn(async move {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5), seed::fresh());
        loop {
            match ask_within(OPENING, &*store, Verb::Watch, || store.watch(scope.clone())).await {
                Ok(watch) => {
                    backoff.reset();
                    if forward(watch, &scope, &me, &message).await.is_err() {
                        return;
                    }
                }
                Err(error) => telemetry::watch_troubled(&scope, &error),
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    });
    task.abort_handle()
}

/// Forwards states until the store closes the watch. `Err` if the watcher has ended.
async fn forward(
    mut watch: Watch,
    scope: &Scope,
    me: &ActorRef<WatcherMsg>,
    message: &(impl Fn(LeaseRecord) -> WatcherMsg + Sync),
) -> Result<(), ()> {
    let mut reported: Option<StoreError> = None;
    while let Some(event) = watch.next().await {
        match event {
            WatchEvent::State(record) => {
                reported = None;
                me.cast(message(record)).map_err(drop)?;
            }
            // Logged once for each kind of error, not for each retry.
            WatchEvent::Trouble(error) if reported.as_ref() != Some(&error) => {
                telemetry::watch_troubled(scope, &error);
                reported = Some(error);
            }
            WatchEvent::Trouble(_) => {}
        }
    }
    Ok(())
}
