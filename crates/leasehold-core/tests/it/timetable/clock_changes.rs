//! What the guide promises about days on which clocks change.

use super::{
    cron, slot,
    zones::{Minutes, ZONES, changes},
};
use jiff::{
    SignedDuration, Timestamp,
    civil::{DateTime, Weekday},
    tz::{self, TimeZone},
};
use leasehold_core::schedule::Slot;
use std::time::Duration;

/// An expression, and which times of the clock it means.
type Meaning = (&'static str, fn(DateTime) -> bool);

const FIXED: [Meaning; 8] = [
    ("30 2 * * *", |t| (t.hour(), t.minute()) == (2, 30)),
    ("30 1 * * *", |t| (t.hour(), t.minute()) == (1, 30)),
    ("0 0 * * *", |t| (t.hour(), t.minute()) == (0, 0)),
    ("0 1,13 * * *", |t| (t.hour() == 1 || t.hour() == 13) && t.minute() == 0),
    ("10-50 2 * * *", |t| t.hour() == 2 && (10..=50).contains(&t.minute())),
    ("0,30 0-23 * * *", |t| t.minute() % 30 == 0),
    ("30 23 * * SAT", |t| (t.hour(), t.minute(), t.weekday()) == (23, 30, Weekday::Saturday)),
    ("15 0 * * SUN", |t| (t.hour(), t.minute(), t.weekday()) == (0, 15, Weekday::Sunday)),
];

const SHOWN: [Meaning; 6] = [
    ("* * * * *", |_| true),
    ("*/15 * * * *", |t| t.minute() % 15 == 0),
    ("0 * * * *", |t| t.minute() == 0),
    ("*/10 2 * * *", |t| t.hour() == 2 && t.minute() % 10 == 0),
    ("45 */3 * * *", |t| t.hour() % 3 == 0 && t.minute() == 45),
    ("*/20 0-1,23 * * SAT", |t| {
        [0, 1, 23].contains(&t.hour()) && t.minute() % 20 == 0 && t.weekday() == Weekday::Saturday
    }),
];

// B101, B105
#[test]
#[ignore = "takes long"]
fn fixed_times_are_due_once_and_others_whenever_the_clocks_show_them() {
    assert_slots_around_the_first_changes(2);
}

#[test]
#[ignore = "takes long"]
fn extended_slots_around_the_clock_changes_of_thirteen_years() {
    assert_slots_around_the_first_changes(usize::MAX);
}

fn assert_slots_around_the_first_changes(count: usize) {
    for name in ZONES {
        let zone = TimeZone::get(name).unwrap();
        for change in changes(&zone).into_iter().take(count) {
            let minutes = Minutes::around(change, &zone);
            let expected = FIXED.map(|(expression, meaning)| (expression, minutes.fixed(meaning)));
            let shown = SHOWN.map(|(expression, meaning)| (expression, minutes.shown(meaning)));
            for (expression, slots) in expected.into_iter().chain(shown) {
                let (after, until) = minutes.reach();
                let found: Vec<_> = cron(expression, name).between(after, until).collect();
                let expected: Vec<_> = slots.into_iter().filter(|slot| *slot > after).collect();
                assert_eq!(found, expected, "{expression} in {name} around {change}");
            }
        }
    }
}

// B104
#[test]
fn a_nightly_job_runs_once_in_the_night_of_a_clock_change() {
    let slots = |expression, after, until| {
        cron(expression, "America/New_York").between(slot(after), slot(until)).collect::<Vec<_>>()
    };
    let spring = slots("30 2 * * *", "2025-03-08T12:00:00Z", "2025-03-10T12:00:00Z");
    assert_eq!(spring, [slot("2025-03-09T03:00:00-04:00"), slot("2025-03-10T02:30:00-04:00")]);
    let autumn = slots("30 1 * * *", "2025-11-01T12:00:00Z", "2025-11-03T12:00:00Z");
    assert_eq!(autumn, [slot("2025-11-02T01:30:00-04:00"), slot("2025-11-03T01:30:00-05:00")]);
}

// B101, B103
#[test]
fn from_every_instant_near_a_clock_change_there_is_a_later_slot_and_an_earlier_one() {
    ZONES.into_iter().for_each(assert_later_and_earlier_slots);
}

#[test]
#[ignore = "takes long"]
fn extended_later_and_earlier_slots_in_every_zone() {
    tz::db()
        .available()
        .filter(|name| name.as_str().starts_with(|c: char| c.is_ascii_uppercase()))
        .for_each(|name| assert_later_and_earlier_slots(name.as_str()));
}

fn assert_later_and_earlier_slots(name: &str) {
    let expressions =
        ["* * * * *", "*/15 * * * *", "30 2 * * *", "0 * * * *", "0 0 * * *", "0 1,13 * * *", "@yearly"];
    let (first, last): (Timestamp, Timestamp) =
        ("2026-01-01T00:00:00Z".parse().unwrap(), "2027-01-01T00:00:00Z".parse().unwrap());
    let timetables = expressions.map(|expression| cron(expression, name));
    let zone = TimeZone::get(name).unwrap();
    for change in zone.following(first).map(|change| change.timestamp()).take_while(|change| *change < last) {
        for minutes in (-180..=180).step_by(7) {
            let now = Slot::from_unix((change + SignedDuration::from_mins(minutes)).as_second());
            for timetable in &timetables {
                let next = timetable.next(now).unwrap();
                let latest = timetable.latest(slot("1970-01-01T00:00:00Z"), now).unwrap();
                assert!(latest <= now && now < next, "{timetable} at {now}: {latest}, {next}");
                assert_eq!(timetable.next(latest), Some(next), "{timetable} at {now}");
            }
        }
    }
}

// B115
#[test]
fn slots_do_not_creep_however_late_a_process_wakes_up() {
    let timetable = cron("*/5 * * * * *", "UTC");
    let first = slot("2026-01-01T00:00:00Z");
    let mut last = first;
    for _ in 0..1000 {
        let woken = last.time() + Duration::from_millis(3);
        last = timetable.next(Slot::at(woken)).unwrap();
    }
    assert_eq!(last.unix() - first.unix(), 5000);
}
