//! [`Passing`], the trait through which the conformance suite advances the time of the store under test.

use leasehold_core::{BoxFuture, ManualClock};
use std::{fmt, time::Duration};

/// Advances the clock that the store uses to expire entries.
pub trait Passing: fmt::Debug + Send + Sync + 'static {
    /// Completes once at least `duration` has elapsed on the store's clock.
    fn pass(&self, duration: Duration) -> BoxFuture<'_, ()>;

    /// Returns whether [`pass`](Self::pass) waits in real time. A case that would have to wait long is then
    /// reported as not run.
    fn is_real(&self) -> bool;
}

/// Advances the clock without waiting.
impl Passing for ManualClock {
    fn pass(&self, duration: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move { self.advance(duration) })
    }

    fn is_real(&self) -> bool {
        false
    }
}

/// Lets time pass by sleeping, for a server that runs on its real clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealTime;

impl Passing for RealTime {
    fn pass(&self, duration: Duration) -> BoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn is_real(&self) -> bool {
        true
    }
}
