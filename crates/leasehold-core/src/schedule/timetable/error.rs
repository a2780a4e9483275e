//! The error returned for an invalid timetable.

use std::time::Duration;

/// How much of an invalid text an error quotes.
const MAX_QUOTED_CHARS: usize = 80;

/// Why a timetable is not valid. Quoted input is truncated to 80 characters.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TimetableError {
    /// The cron expression is not valid.
    #[error("{expression:?} is not a valid cron expression: {problem}")]
    Expression {
        /// The given expression.
        expression: String,
        /// The problem, and what is allowed.
        problem: String,
    },
    /// The time zone is missing, or refers to the host's zone, as `local` does.
    #[error(
        "a cron expression needs a named time zone, such as Europe/Berlin or UTC: the local time zone may differ between replicas"
    )]
    LocalZone,
    /// No time zone has this name.
    #[error(
        "there is no time zone {zone:?}: use a name from the IANA time zone database, such as Europe/Berlin, \
         America/New_York or UTC; https://en.wikipedia.org/wiki/List_of_tz_database_time_zones lists them"
    )]
    Zone {
        /// The given name.
        zone: String,
    },
    /// The interval is not in whole seconds, or is out of range.
    #[error("an interval of {interval:?} is not supported: use whole seconds, from one second to 366 days")]
    Interval {
        /// The given interval.
        interval: Duration,
    },
    /// The text of a timetable cannot be parsed.
    #[error("{text:?} is not a valid timetable: write \"30 2 * * * in Europe/Berlin\" or \"every 1h30m\"")]
    Text {
        /// The given text.
        text: String,
    },
}

crate::debug_as_message!(TimetableError);

impl TimetableError {
    pub(super) fn expression(expression: &str, problem: impl Into<String>) -> Self {
        Self::Expression { expression: truncate(expression), problem: problem.into() }
    }

    /// Creates the error for an unknown zone, with a separate message for names that mean the local zone.
    pub(super) fn zone(zone: &str) -> Self {
        match zone.trim().to_ascii_lowercase().as_str() {
            "" | "local" | "localtime" | "system" => Self::LocalZone,
            _ => Self::Zone { zone: truncate(zone) },
        }
    }

    pub(super) fn text(text: &str) -> Self {
        Self::Text { text: truncate(text) }
    }
}

fn truncate(text: &str) -> String {
    text.chars().take(MAX_QUOTED_CHARS).collect()
}
