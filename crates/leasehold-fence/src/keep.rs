//! How long to keep slot marks, the rows that record which runs of a schedule have taken effect.

use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The default retention. The tables have the same default, for programs that insert marks with their own
/// statements.
pub(crate) const DEFAULT: Duration = DAY.saturating_mul(90);

/// The shortest retention. A run may still be repeated within a day, and must then find its mark.
const MIN: Duration = DAY;

/// The longest retention: a hundred years of 365.25 days.
const MAX: Duration = DAY.saturating_mul(36_525);

/// Clamps a retention period to the supported range.
pub(crate) fn clamp(retention: Duration) -> Duration {
    retention.clamp(MIN, MAX)
}

/// The message for a slot that is older than the retention, and has no mark.
pub(crate) const TOO_OLD: &str = "the slot is older than marks are kept, so it may have taken effect already; nothing \
    was written: check that it has not, and run it with a `keep_for` that is longer than its age";
