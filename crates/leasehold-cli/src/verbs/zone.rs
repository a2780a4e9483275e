//! Refuses a new schedule that names no time zone, if the host's own cron would run it at other times.
//!
//! A schedule without a zone goes by UTC, because the zones of its hosts may differ. One that already does so
//! in the store goes on.

use super::{
    scheduled::ask_patiently,
    timetable::{is_in_zone, now},
};
use crate::cli::{Cron, When};
use jiff::{SignedDuration, Timestamp, tz::TimeZone};
use leasehold::{StoreHandle, schedule::Timetable};
use leasehold_core::Verb;

/// The most times that are compared to tell whether an hourly expression depends on the zone.
const MAX_SLOTS_COMPARED: usize = 120;

/// Returns the name of the host's zone, if the timetable names none and would have other times in that one.
pub(super) fn of_host_if_missing(when: &When, timetable: &Timetable) -> Option<String> {
    let expression = when.schedule.as_ref()?;
    if when.tz.is_some() || expression.contains("TZ=") || !is_in_zone(timetable, "UTC") {
        return None;
    }
    let zone = TimeZone::system();
    // One offset for each month, so that daylight saving time counts in winter too.
    let mut offsets =
        (0..12).map(|month| zone.to_offset(Timestamp::now() + SignedDuration::from_hours(730 * month)));
    if offsets.all(|offset| has_same_times(expression, timetable, offset.seconds().into())) {
        return None;
    }
    Some(zone.iana_name().unwrap_or("ZONE").to_owned())
}

/// Returns whether a timetable in UTC has the same times on a clock that is ahead by `offset_secs`.
fn has_same_times(expression: &str, timetable: &Timetable, offset_secs: i64) -> bool {
    if offset_secs == 0 {
        return true;
    }
    let fields: Vec<_> = expression.split_whitespace().collect();
    let repeats_hourly = match fields[..] {
        [word] => word.eq_ignore_ascii_case("@hourly"),
        [_, "*", "*" | "?", "*", "*" | "?"] | [_, _, "*", "*" | "?", "*", "*" | "?"] => true,
        [_, _, "*", "*" | "?", "*", "*" | "?", "*"] => true,
        _ => false,
    };
    if !repeats_hourly {
        return false;
    }
    let rest = offset_secs.rem_euclid(3_600);
    let mut shifted = timetable.after(now()).take(MAX_SLOTS_COMPARED).map(|slot| slot.plus(rest));
    rest == 0 || shifted.all(|slot| timetable.next(slot.plus(-1)) == Some(slot))
}

/// Checks a job before it starts, and waits for the store if that is needed. Returns a warning if the job goes
/// on in UTC although the host has another zone.
///
/// # Errors
/// The refusal, unless the store has the job in UTC already.
pub(super) async fn check(
    store: &StoreHandle,
    cron: &Cron,
    timetable: &Timetable,
) -> Result<Option<String>, String> {
    let Some(zone) = of_host_if_missing(&cron.when, timetable) else { return Ok(None) };
    let name = &cron.holding.name;
    let answer = ask_patiently(store, Verb::ReadSchedule, || store.shared().ledger(name)).await;
    let may_go_on = answer.is_none_or(|stored| {
        stored.is_some_and(|stored| is_in_zone(&stored.ledger.definition.timetable, "UTC"))
    });
    if may_go_on {
        return Ok(Some(format!(
            "{name} goes on by the clocks of UTC, which are not those of this host: add --tz UTC to keep that, \
             or --tz {zone}"
        )));
    }
    Err(format!(
        "the times of {name} have no time zone, and the clocks of this host do not show UTC: add --tz {zone}, \
         or --tz UTC"
    ))
}
