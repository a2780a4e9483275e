//! A simulated process: a runtime with a paused clock, which runs only when it is told to.
//!
//! To suspend all its tasks, the scheduler simply does not run it. To crash it, the scheduler drops it.

use crate::{
    log::LOG,
    panics::{self, Thread},
    replay,
};
use futures_util::{FutureExt, StreamExt, future::LocalBoxFuture, stream::FuturesUnordered};
use tokio::{
    runtime::{Builder, Runtime},
    sync::Notify,
    time::{Instant, advance, sleep_until},
};

/// How many tasks the runtime polls between two checks of its timers. It is low, so that the timers that are
/// overdue after a pause fire before the process learns of a lost lease, as in a real process.
const EVENT_INTERVAL: u32 = 3;

/// A runtime and its main future, which returns `T`. Dropping it simulates a crash.
pub(crate) struct Process<'a, T> {
    /// Holds only the main future. `FuturesUnordered` polls it only after a wake-up, which matters because a
    /// process is idle in most time slices.
    main: FuturesUnordered<LocalBoxFuture<'a, T>>,
    runtime: Runtime,
}

impl<'a, T> Process<'a, T> {
    pub(crate) fn new(main: impl Future<Output = T> + 'a) -> Self {
        let journal = LOG.with_borrow(|log| log.journal.clone());
        let runtime = Builder::new_current_thread()
            .event_interval(EVENT_INTERVAL)
            .enable_time()
            .start_paused(true)
            // A paused clock advances while its runtime parks, and std's clocks must follow before any task
            // runs.
            .on_thread_unpark(|| replay::set_time(Instant::now()))
            .on_thread_start(move || panics::record_this_thread(&journal, Thread::Other))
            .build();
        Self {
            main: [main.boxed_local()].into_iter().collect(),
            runtime: runtime.expect("a runtime without I/O needs no resources"),
        }
    }

    /// Returns the time on the clock of this process.
    pub(crate) fn now(&self) -> Instant {
        let _entered = self.runtime.enter();
        Instant::now()
    }

    /// Runs the process from `from` to `until`, or until an `interrupt`. Timers that were due before `from`
    /// fire at once. Returns the output of the main future if it has completed.
    pub(crate) fn run(&mut self, from: Instant, until: Instant, interrupt: &Notify) -> Option<T> {
        self.runtime.block_on(async {
            // The clock is behind if the process was paused or interrupted, so catch up first.
            let lag = from.saturating_duration_since(Instant::now());
            if !lag.is_zero() {
                advance(lag).await;
            }
            // The main future comes last, because tokio does not wake a future that yields in the last poll
            // of `block_on`.
            tokio::select! {
                biased;
                () = interrupt.notified() => None,
                () = sleep_until(until) => None,
                result = self.main.next() => result,
            }
        })
    }
}

impl<T> Drop for Process<'_, T> {
    fn drop(&mut self) {
        // Destructors may spawn tasks, which needs a runtime context. Those tasks never run.
        let _entered = self.runtime.enter();
        // A killed process runs no destructors, so hide whatever these log.
        LOG.with_borrow_mut(|log| log.is_muted = true);
        self.main.clear();
    }
}
