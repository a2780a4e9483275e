//! Slots at a fixed interval.

use super::TimetableError;
use jiff::Timestamp;
use std::{fmt, time::Duration};

/// A timetable that is due whenever the Unix time is a multiple of `seconds`. Each such time is a *slot*.
#[derive(Clone, Copy)]
pub(super) struct Interval {
    seconds: i64,
}

const MAX_INTERVAL: Duration = Duration::from_hours(366 * 24);

/// The suffix of each unit and its length in seconds, the longest first.
const UNITS: [(char, u64); 4] = [('d', 86_400), ('h', 3_600), ('m', 60), ('s', 1)];

impl Interval {
    pub(super) fn new(interval: Duration) -> Result<Self, TimetableError> {
        let is_allowed = interval.subsec_nanos() == 0 && !interval.is_zero() && interval <= MAX_INTERVAL;
        match i64::try_from(interval.as_secs()) {
            Ok(seconds) if is_allowed => Ok(Self { seconds }),
            _ => Err(TimetableError::Interval { interval }),
        }
    }

    /// Returns the first slot after `after`.
    pub(super) fn next(self, after: Timestamp) -> Option<Timestamp> {
        Timestamp::from_second(self.latest_slot_secs(after) + self.seconds).ok()
    }

    /// Returns the last slot that is not later than `until`.
    pub(super) fn latest(self, until: Timestamp) -> Option<Timestamp> {
        Timestamp::from_second(self.latest_slot_secs(until)).ok()
    }

    /// Returns the number of slots later than `after` and not later than `until`.
    pub(super) fn count(self, after: Timestamp, until: Timestamp) -> u64 {
        ((self.latest_slot_secs(until) - self.latest_slot_secs(after)) / self.seconds).unsigned_abs()
    }

    /// Rounds `until` down to a slot, and returns its Unix time.
    fn latest_slot_secs(self, until: Timestamp) -> i64 {
        until.as_second().div_euclid(self.seconds) * self.seconds
    }
}

impl fmt::Display for Interval {
    /// Writes the interval like `1h30m`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut remaining_secs = self.seconds.unsigned_abs();
        for (unit, unit_secs) in UNITS {
            if remaining_secs >= unit_secs {
                write!(f, "{}{unit}", remaining_secs / unit_secs)?;
                remaining_secs %= unit_secs;
            }
        }
        Ok(())
    }
}

/// Parses a duration such as `1h30m`. Returns `None` if it is malformed or overflows.
pub(super) fn parse_duration(text: &str) -> Option<Duration> {
    let mut seconds = 0_u64;
    for part in text.split_inclusive(|c: char| c.is_ascii_alphabetic()) {
        let &(unit, unit_secs) = UNITS.iter().find(|(unit, _)| part.ends_with(*unit))?;
        let count: u64 = part.strip_suffix(unit)?.parse().ok()?;
        seconds = seconds.checked_add(count.checked_mul(unit_secs)?)?;
    }
    Some(Duration::from_secs(seconds))
}
