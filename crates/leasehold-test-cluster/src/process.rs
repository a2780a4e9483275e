//! A simulated process: a runtime with a paused clock, which runs only when it is told to.
//!
//! So a pause stops all its tasks, wherever they are, and a crash drops them all.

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

pub(crate) struct Process<'a, T> {
    /// It has one future, and polls it only after a wake-up. Most turns of a process are idle.
    main: FuturesUnordered<LocalBoxFuture<'a, T>>,
    runtime: Runtime,
}

impl<'a, T> Process<'a, T> {
    pub(crate) fn new(main: impl Future<Output = T> + 'a) -> Self {
        let journal = LOG.with_borrow(|log| log.journal.clone());
        let runtime = Builder::new_current_thread()
            // After a pause, overdue timers then fire before the news of a lost lease has got through, as in a real process.
            .event_interval(3)
            .enable_time()
            .start_paused(true)
            // A paused clock advances while its runtime parks, and std's clocks must follow before any task runs.
            .on_thread_unpark(|| replay::set_time(Instant::now()))
            .on_thread_start(move || panics::record_this_thread(&journal, Thread::Other))
            .build();
        Self {
            main: [main.boxed_local()].into_iter().collect(),
            runtime: runtime.expect("a runtime without I/O needs no resources"),
        }
    }

    /// The time of its clock.
    pub(crate) fn now(&self) -> Instant {
        let _entered = self.runtime.enter();
        Instant::now()
    }

    /// Runs from one time to another, or until an `interrupt`. Timers that were due before `from` fire at once. Returns the result of its main future.
    pub(crate) fn run(&mut self, from: Instant, until: Instant, interrupt: &Notify) -> Option<T> {
        self.runtime.block_on(async {
            if let Some(missed) =
                from.checked_duration_since(Instant::now()).filter(|missed| !missed.is_zero())
            {
                advance(missed).await;
            }
            // In this order, because tokio forgets to wake a future that yields in the last poll of `block_on`.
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
        // What is dropped may spawn tasks. They never run.
        let _entered = self.runtime.enter();
        LOG.with_borrow_mut(|log| log.is_muted = true);
        self.main.clear();
    }
}
