//! Times of day as the tables have them: in milliseconds since 1970.

use std::time::{Duration, SystemTime};

/// The processes run in turns of 20 ms, so two readings of one moment can differ by two of those.
pub(crate) const SLACK: i64 = 45;
/// How late work may be without faults: the pause of a search, and some requests.
pub(crate) const LATE: i64 = 1500;
pub(crate) const HOUR: Duration = Duration::from_hours(1);

/// The clock of a replica can be wrong under faults. That of the test itself never is.
#[expect(clippy::disallowed_methods, reason = "`exact_replay!` makes this the simulated time")]
pub(crate) fn now() -> i64 {
    since_1970(SystemTime::now())
}

pub(crate) fn since_1970(time: SystemTime) -> i64 {
    millis(time.duration_since(SystemTime::UNIX_EPOCH).unwrap())
}

pub(crate) const fn millis(duration: Duration) -> i64 {
    duration.as_millis() as i64
}

pub(crate) fn is_about(time: Option<i64>, expected: i64) -> bool {
    time.is_some_and(|time| (time - expected).abs() <= SLACK)
}
