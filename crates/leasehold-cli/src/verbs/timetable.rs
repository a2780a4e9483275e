//! Builds a timetable from the options `--schedule`, `--every` and `--tz`.
//!
//! A *timetable* is the rule for when a job is due: a cron expression in a time zone, or an interval.

use crate::cli::When;
use jiff::Timestamp;
use leasehold::schedule::{Slot, Timetable};

/// Returns the current wall-clock time in whole seconds.
pub(super) fn now() -> Slot {
    Slot::from_unix(Timestamp::now().as_second())
}

/// Returns the timetable that the options describe, or a message for the user.
pub(super) fn of(when: &When) -> Result<Timetable, String> {
    match &when.schedule {
        Some(expression) => of_expression(expression, when.tz.as_deref()),
        None => Timetable::every(when.every.unwrap_or_default()).map_err(|error| error.to_string()),
    }
}

/// Parses a cron expression in `zone`, or in UTC by default. Fails if `zone` would have no effect, because
/// the expression names a different zone or is an interval.
pub(super) fn of_expression(expression: &str, zone: Option<&str>) -> Result<Timetable, String> {
    let timetable = Timetable::cron(expression, zone.unwrap_or("UTC")).map_err(|error| error.to_string())?;
    match zone {
        Some(zone) if !is_in_zone(&timetable, zone) => {
            Err(format!("--tz {zone} does not apply to the timetable {timetable}"))
        }
        _ => Ok(timetable),
    }
}

/// Returns whether the timetable uses `zone`. A cron timetable is displayed as `EXPRESSION in ZONE`, and an
/// interval has no zone.
pub(super) fn is_in_zone(timetable: &Timetable, zone: &str) -> bool {
    timetable
        .to_string()
        .rsplit_once(" in ")
        .is_some_and(|(_, actual_zone)| actual_zone.eq_ignore_ascii_case(zone))
}
