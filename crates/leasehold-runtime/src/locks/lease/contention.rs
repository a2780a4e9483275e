//! Detects whether a sharer's request to join is slow because of contention, or because the store is
//! unresponsive.
//!
//! A *sharer* holds a lease together with others, and the *roster* is the store's list of waiters. A sharer
//! that keeps losing compare-and-swap races writes a *lull* into the roster, an entry that asks others to
//! pause. A lull expires within seconds, so seeing one proves that the store serves reads and writes.

use crate::{client::messenger::MessengerMsg, node::context::Context, support::reply::Reply};
use leasehold_core::{Candidacy, LeaseName, Moment};
use std::{future::pending, time::Duration};
use tokio::sync::oneshot;

/// The pause between two reads of the roster.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the probe runs. The limit makes `try_once` end even if its join never wins a race.
const MAX_PROBE_TIME: Duration = Duration::from_secs(30);

/// Polls the roster for lulls during a join. The probe belongs to the request and not to its caller, because
/// under load a request can change callers more than once per round trip.
#[derive(Default)]
pub(super) struct ContentionProbe {
    /// When to read the roster next. `None` if a read is in flight or the probe is not running.
    pub(super) next_read: Option<Moment>,
    /// When a lull was last seen.
    pub(super) seen_at: Option<Moment>,
    /// When to stop polling. `None` until the probe is started.
    stop_at: Option<Moment>,
    /// Receives whether the read in flight found a lull. A failed read counts as finding none.
    lull_rx: Option<oneshot::Receiver<bool>>,
}

impl ContentionProbe {
    pub(super) fn start(&mut self, now: Moment) {
        self.next_read = Some(now.after(POLL_INTERVAL));
        self.stop_at = Some(now.after(MAX_PROBE_TIME));
    }

    pub(super) fn read_if_due(&mut self, ctx: &Context, name: &LeaseName) {
        let is_due = self.next_read.is_some_and(|at| at <= ctx.now());
        if !is_due {
            return;
        }
        self.next_read = None;
        let (lull_tx, lull_rx) = oneshot::channel();
        self.lull_rx = Some(lull_rx);
        let done = Reply::new(move |roster: Option<Vec<Candidacy>>| {
            let _ = lull_tx.send(roster.iter().flatten().any(Candidacy::is_lull));
        });
        let _ = ctx.messenger.cast(MessengerMsg::Candidates { name: name.clone(), done });
    }

    /// Waits for the read in flight, and returns whether it shows contention. Never resolves if no read is in
    /// flight. Cancel safe.
    pub(super) async fn next_result(&mut self, ctx: &Context) -> bool {
        let Some(lull_rx) = &mut self.lull_rx else { return pending().await };
        let has_lull = lull_rx.await.unwrap_or(false);
        let now = ctx.now();
        self.lull_rx = None;
        let is_running = self.stop_at.is_some_and(|stop_at| now < stop_at);
        self.next_read = if is_running { Some(now.after(POLL_INTERVAL)) } else { None };
        if has_lull {
            self.seen_at = Some(now);
        }
        has_lull
    }
}
