//! Monotonic clocks for the deadlines of leases: the system's boot clock, and clocks that tests control.

mod platform;
mod wall;

pub use wall::{SystemWallClock, TestWallClock, WallClock};

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// An instant on one [`Clock`]: nanoseconds since that clock's own origin. Moments of two clocks, or of two
/// boots of a machine, must not be compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Moment(u64);

impl Moment {
    /// The clock's origin.
    pub const ORIGIN: Self = Self(0);

    /// Returns the moment `nanos` nanoseconds after the origin.
    #[must_use]
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Returns the nanoseconds since the origin. 64 bits last 584 years.
    #[must_use]
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns this moment plus `duration`. Saturates instead of overflowing.
    #[must_use]
    pub fn after(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// Returns this moment minus `duration`. Saturates at the origin.
    #[must_use]
    pub fn before(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// Returns the time from `earlier` to this moment, or zero if `earlier` is later.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl fmt::Debug for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "+{:?}", Duration::from_nanos(self.0))
    }
}

/// A monotonic clock.
///
/// An implementation must never run backwards, and should run during system suspend: leases expire while a
/// machine sleeps.
pub trait Clock: Send + Sync + fmt::Debug + 'static {
    /// Returns the current moment.
    fn now(&self) -> Moment;
}

impl<C: Clock + ?Sized> Clock for Arc<C> {
    fn now(&self) -> Moment {
        (**self).now()
    }
}

/// The operating system's clock: `CLOCK_BOOTTIME` on Linux, `CLOCK_MONOTONIC` elsewhere on Unix, and the
/// performance counter on Windows. On Linux, macOS and Windows, the clock runs during suspend.
///
/// Readings are comparable across all processes on a host, until it reboots.
#[derive(Debug, Clone, Copy, Default)]
pub struct BootClock;

impl Clock for BootClock {
    fn now(&self) -> Moment {
        Moment(platform::nanos_since_boot())
    }
}

/// A clock that follows tokio's time, so that tests under `tokio::time::pause` control leases too. Its origin
/// is one second before its creation.
#[derive(Debug, Clone, Copy)]
pub struct TokioClock {
    origin: tokio::time::Instant,
}

impl TokioClock {
    /// Creates a clock that initially reads one second after [`Moment::ORIGIN`].
    #[must_use]
    pub fn new() -> Self {
        // The offset lets tests subtract from the current moment without saturating at the origin.
        Self { origin: tokio::time::Instant::now() - Duration::from_secs(1) }
    }
}

impl Default for TokioClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for TokioClock {
    fn now(&self) -> Moment {
        Moment::ORIGIN.after(self.origin.elapsed())
    }
}

/// A clock that moves only when it is set or advanced. Clones share the same time.
#[derive(Debug, Clone, Default)]
pub struct ManualClock {
    nanos: Arc<AtomicU64>,
}

impl ManualClock {
    /// Creates a clock that initially reads `start`.
    #[must_use]
    pub fn starting_at(start: Moment) -> Self {
        Self { nanos: Arc::new(AtomicU64::new(start.0)) }
    }

    /// Moves the clock forward by `duration`. This is not atomic, so concurrent calls may not add up.
    pub fn advance(&self, duration: Duration) {
        self.set(self.now().after(duration));
    }

    /// Sets the clock to `moment`. A moment in the past is ignored, because clocks never run backwards.
    pub fn set(&self, moment: Moment) {
        self.nanos.fetch_max(moment.0, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Moment {
        Moment(self.nanos.load(Ordering::SeqCst))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arithmetic_saturates_instead_of_wrapping() {
        let late = Moment(u64::MAX - 5);
        assert_eq!(late.after(Duration::MAX), Moment(u64::MAX));
        assert_eq!(Moment(3).before(Duration::MAX), Moment::ORIGIN);
        assert_eq!(Moment(3).since(late), Duration::ZERO);
    }

    #[test]
    fn a_manual_clock_never_runs_backwards() {
        let clock = ManualClock::starting_at(Moment(10));
        clock.set(Moment(5));
        assert_eq!(clock.now(), Moment(10));
        clock.advance(Duration::from_nanos(7));
        let shared = clock.clone();
        clock.advance(Duration::from_nanos(1));
        assert_eq!(shared.now(), Moment(18));
    }
}
