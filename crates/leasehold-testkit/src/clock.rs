//! A clock that lets other threads read the time of a paused runtime.

use leasehold_core::{Clock, Moment, TokioClock};
use tokio::runtime::Handle;

/// The clock of one tokio runtime, paused or not, which any thread can read.
///
/// A [`TokioClock`] shows the time of the runtime that reads it, and real time outside of one. Use this clock
/// instead if workers or exporters run on threads outside the paused runtime.
#[derive(Debug, Clone)]
pub struct RuntimeClock {
    runtime: Handle,
    clock: TokioClock,
}

impl RuntimeClock {
    /// Returns the clock of the current runtime. Its origin is that of a [`TokioClock`] that is created now.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[must_use]
    pub fn current() -> Self {
        Self { runtime: Handle::current(), clock: TokioClock::new() }
    }
}

impl Clock for RuntimeClock {
    fn now(&self) -> Moment {
        let _entered = self.runtime.enter();
        self.clock.now()
    }
}
