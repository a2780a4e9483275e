//! Finds a warm candidate for a leader whose worker waits for its own warm-up, or has started cold after it timed out.
//!
//! Nobody knows who is warm when a lease becomes vacant, so a cold candidate may win. It then sends a *query*
//! to each candidate in the *roster*, the store's list of them. A candidate sends a *reply* as soon as it is
//! warm, and the leader hands the lease over. Neither message has a body.
//!
//! The leader asks, because a timer that guesses who is warm would be wrong after some outage or hang.
//! Queries cost nothing while no worker waits, and leave no stored answer that could go stale.

use crate::{client::messenger::MessengerMsg, node::context::Context};
use leasehold_core::{LeaseName, Message, ReplicaId, TraceContext};
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(super) const QUERY: &str = "warmth-query";
pub(super) const REPLY: &str = "warmth-reply";
/// The query is repeated, because messages get lost and candidates join. The pause grows within this range.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
const MAX_INTERVAL: Duration = Duration::from_secs(4);
/// The [`lifetime`] of a query on a store that delivers messages at once.
const MIN_LIFETIME: Duration = Duration::from_secs(10);

/// Returns for how long a query shows that its leader waits for its warm-up. The next query may take one
/// `stride`, and the reply and the proposal another.
pub(super) fn lifetime(stride: Duration) -> Duration {
    MIN_LIFETIME + stride * 2
}

/// Queries the other candidates for `lease` again and again. Never returns.
pub(super) async fn repeat(ctx: Context, lease: LeaseName) {
    let started_at = Instant::now();
    loop {
        for entry in ctx.store.candidates(&lease).await.unwrap_or_default() {
            if !entry.is_hint() && entry.replica != ctx.replica {
                send(&ctx, &lease, entry.replica, QUERY);
            }
        }
        sleep((started_at.elapsed() / 2).clamp(MIN_INTERVAL, MAX_INTERVAL).max(ctx.stride())).await;
    }
}

pub(super) fn send(ctx: &Context, lease: &LeaseName, to: ReplicaId, kind: &str) {
    let message = Message {
        from: ctx.replica.clone(),
        lease: lease.clone(),
        kind: kind.into(),
        body: Vec::new().into(),
        trace: TraceContext::NONE,
    };
    let _ = ctx.messenger.cast(MessengerMsg::Send { to, message });
}

#[test]
fn a_query_outlasts_the_reply_and_the_proposal_on_a_store_that_polls() {
    for poll in [0, 5, 30, 50].map(Duration::from_secs) {
        let stride = poll * 2;
        assert!(lifetime(stride) > MAX_INTERVAL.max(stride) + poll * 2, "{poll:?}");
    }
}
