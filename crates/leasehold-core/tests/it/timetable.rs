//! Which slots cron expressions and intervals have, above all where clocks change.

use leasehold_core::schedule::{Slot, Timetable};

mod clock_changes;
mod expressions;
mod properties;
mod zones;

fn cron(expression: &str, zone: &str) -> Timetable {
    Timetable::cron(expression, zone).unwrap_or_else(|error| panic!("{error}"))
}

fn slot(text: &str) -> Slot {
    text.parse().unwrap_or_else(|error| panic!("{error}"))
}
