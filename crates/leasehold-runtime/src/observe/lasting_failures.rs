//! Warns of requests that keep failing. Background tasks repeat their requests without a limit, and have no
//! caller to return an error to. The store's handle sees all of them, so no such task can fail in silence.

use super::subscriber::catch_subscriber_panic;
use leasehold_core::{LeaseName, StoreError, Verb, internal::sync::lock};
use std::{sync::Mutex, time::Duration};
use tokio::time::Instant;
use tracing::warn;

/// How long a request must have failed. A failover of the store is over sooner.
const WARN_AFTER: Duration = Duration::from_secs(20);
/// Failures that are further apart than this are no retries of one request.
const MAX_GAP: Duration = Duration::from_mins(2);
/// How often a request must have failed.
const MIN_FAILURES: u32 = 3;
/// A node logs at most one warning in this time, however many requests fail.
const PERIOD: Duration = Duration::from_mins(1);
/// How many failing requests are remembered. A further one replaces the one that failed longest ago.
const MAX_STREAKS: usize = 64;

/// The requests of a node that have not succeeded since their last failure.
#[derive(Debug, Default)]
pub(crate) struct LastingFailures(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Ordered by the time of the latest failure.
    streaks: Vec<Streak>,
    warned_at: Option<Instant>,
}

/// The consecutive failures of one verb on one lease.
#[derive(Debug)]
struct Streak {
    verb: Verb,
    lease: Option<LeaseName>,
    since: Instant,
    failed_at: Instant,
    failures: u32,
}

impl LastingFailures {
    /// Records the outcome of a request, which is a success if there is no `error`.
    pub(crate) fn record(&self, verb: Verb, lease: Option<&LeaseName>, error: Option<&StoreError>) {
        let mut state = lock(&self.0);
        let index = state.streaks.iter().position(|it| it.verb == verb && it.lease.as_ref() == lease);
        let earlier = index.map(|index| state.streaks.remove(index));
        let Some(error) = error else { return };

        let now = Instant::now();
        let mut streak = match earlier {
            Some(streak) if now - streak.failed_at <= MAX_GAP => streak,
            _ => Streak { verb, lease: lease.cloned(), since: now, failed_at: now, failures: 0 },
        };
        streak.failed_at = now;
        streak.failures = streak.failures.saturating_add(1);
        let Streak { since, failures, .. } = streak;
        if state.streaks.len() == MAX_STREAKS {
            state.streaks.remove(0);
        }
        state.streaks.push(streak);

        let is_lasting = failures >= MIN_FAILURES && now - since >= WARN_AFTER;
        if !is_lasting || state.warned_at.is_some_and(|at| now - at < PERIOD) {
            return;
        }
        state.warned_at = Some(now);
        drop(state);
        let seconds = (now - since).as_secs();
        catch_subscriber_panic(|| {
            warn!(
                target: "leasehold::incident", verb = verb.as_str(), seconds, failures, %error,
                "a request to the store keeps failing"
            );
        });
    }
}
