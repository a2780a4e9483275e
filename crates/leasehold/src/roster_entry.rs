//! An entry in a roster that is refreshed without an election.

use crate::{
    client::calls::{ask_within, bounded},
    context::Context,
    node::Node,
    observe::telemetry,
};
use leasehold_core::{Candidacy, StoreError, Verb};
use std::time::Duration;
use tokio::{sync::watch, task::JoinHandle, time::sleep};

/// The timeout of an announcement.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(10);
/// The timeout of a withdrawal. An entry that was not withdrawn expires.
const WITHDRAWN_WITHIN: Duration = Duration::from_secs(2);

/// Keeps an entry in a roster until it is dropped or its node ends, and then withdraws it in the background. It does not keep
/// the node alive.
#[derive(Debug)]
#[must_use = "dropping it withdraws the entry"]
pub struct RosterEntry {
    candidacy: watch::Sender<Candidacy>,
    task: JoinHandle<()>,
}

impl RosterEntry {
    /// Announces `candidacy` for `ttl`, and again every third of that.
    ///
    /// # Errors
    /// If the first announcement fails. Later failures are logged.
    pub async fn announce(node: &Node, candidacy: Candidacy, ttl: Duration) -> Result<Self, StoreError> {
        announce(node.context(), &candidacy, ttl).await?;
        let (candidacy, mut latest) = watch::channel(candidacy);
        let (ctx, stopped) = (node.context().clone(), node.stopped());
        let task = node.context().own.spawn(async move {
            let mut stopped = std::pin::pin!(stopped);
            loop {
                tokio::select! {
                    biased;
                    () = &mut stopped => break,
                    changed = latest.changed() => if changed.is_err() { break },
                    () = sleep(ttl / 3) => {}
                }
                // Not cancelled, because it could then arrive after the withdrawal.
                let candidacy = latest.borrow_and_update().clone();
                if let Err(error) = announce(&ctx, &candidacy, ttl).await {
                    telemetry::roster_troubled(&candidacy.name, &error);
                }
            }
            let candidacy = latest.borrow().clone();
            let _ = bounded(WITHDRAWN_WITHIN, || ctx.store.withdraw(&candidacy)).await;
        });
        Ok(Self { candidacy, task })
    }

    /// Changes the priority, and announces that in the background.
    pub fn set_priority(&self, priority: i32) {
        self.candidacy.send_modify(|candidacy| candidacy.priority = priority);
    }

    /// Withdraws the entry, and waits for that for at most 2 s.
    pub async fn withdraw(self) {
        drop(self.candidacy);
        let _ = tokio::time::timeout(WITHDRAWN_WITHIN, self.task).await;
    }
}

async fn announce(ctx: &Context, candidacy: &Candidacy, ttl: Duration) -> Result<(), StoreError> {
    ask_within(ANNOUNCED_WITHIN, &*ctx.store, Verb::Announce, || ctx.store.announce(candidacy, ttl)).await
}
