//! Backoff after store failures. A pause is cut short when any task of the node finds that the store answers
//! again.

use leasehold_core::{
    backoff::{Backoff, doubled},
    internal::link::backoff,
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{Mutex, Notify},
    time::{Sleep, sleep, timeout},
};

/// During an outage, one paused task is woken at least this often, to probe the store on behalf of the
/// others.
const PROBE_INTERVAL: Duration = Duration::from_secs(4);
/// The initial *spread*. After an answer from the store, a pause goes on for a random time between half of
/// the spread and all of it, so that the tasks do not all retry at once.
const INITIAL_SPREAD: Duration = Duration::from_secs(1);
/// The limit up to which [`INITIAL_SPREAD`] is doubled for a task that keeps failing.
const MAX_SPREAD: Duration = Duration::from_secs(256);

/// The state that all [`Pauses`] of a node share.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    /// Notified when the store answers a request of this node.
    pub(super) answered: Notify,
    /// Held by the pause whose task probes the store next. The other pauses queue for this lock.
    probe: Mutex<()>,
}

/// The growing pauses between the attempts of one task.
#[derive(Debug)]
pub(crate) struct Pauses {
    recovery: Arc<Recovery>,
    backoff: Backoff,
    /// How many pauses an answer has cut short since this task last succeeded. Each doubles the spread,
    /// because a store that answers other tasks may still fail this one.
    early_wakes: Arc<AtomicU32>,
}

impl Pauses {
    pub(super) fn new(recovery: Arc<Recovery>, first: Duration, max_delay: Duration) -> Self {
        Self { recovery, backoff: backoff(first, max_delay), early_wakes: Arc::default() }
    }

    /// Returns the next pause, which lasts at most the backoff delay. It ends earlier if the store answers
    /// another task, or if it is this task's turn to probe the store by retrying.
    pub(crate) fn pause(&mut self) -> impl Future<Output = ()> + use<> {
        let recovery = self.recovery.clone();
        let early_wakes = self.early_wakes.clone();
        let spread = doubled(INITIAL_SPREAD, early_wakes.load(Relaxed), MAX_SPREAD);
        let max_delay = self.backoff.next_delay();
        let delay_after_answer = spread / 2 + self.jitter(spread / 2);
        let probe_after = PROBE_INTERVAL / 2 + self.jitter(PROBE_INTERVAL / 2);

        async move {
            let probe = async {
                let _probe_guard = recovery.probe.lock().await;
                sleep(probe_after).await;
            };
            let early_wake = async {
                tokio::select! {
                    biased;
                    () = recovery.answered.notified() => {}
                    () = probe => return,
                }
                early_wakes.fetch_add(1, Relaxed);
                sleep(delay_after_answer).await;
            };
            let _ = timeout(max_delay, early_wake).await;
        }
    }

    /// Returns the next pause at its full length, for a failure that does not depend on whether the store
    /// answers.
    pub(crate) fn full_pause(&mut self) -> Sleep {
        sleep(self.backoff.next_delay())
    }

    /// Returns a random time of up to `max`.
    pub(crate) fn jitter(&mut self, max: Duration) -> Duration {
        self.backoff.jitter(max)
    }

    /// Starts over, after a success.
    pub(crate) fn reset(&mut self) {
        self.backoff.reset();
        self.early_wakes.store(0, Relaxed);
    }
}
