//! Parsers for human-readable durations, such as `300ms`, `10s`, `5m`, `1h30m`.

use leasehold_core::internal::timing::{MAX_TTL, MIN_TTL};
use std::time::Duration;

/// The upper bound of [`span`]: one leap year.
pub const MAX_SPAN: Duration = Duration::from_hours(24 * 366);

/// The upper bound of `elect --drain`. A handoff takes at most a day, and may need half of that to find a
/// successor.
const MAX_DRAIN: Duration = Duration::from_hours(12);

/// The upper bound of [`retention`]: 100 years of 365.25 days, which is how `100y` is parsed.
const MAX_RETENTION: Duration = Duration::from_hours(36_525 * 24);

/// Why a duration was refused.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum DurationError {
    /// The text is not a duration.
    #[error("{0}; write a number and a unit, as in 300ms, 10s, 5m, 1h30m")]
    Unreadable(#[from] humantime::DurationError),
    /// The text is not a duration, where an age is expected.
    #[error("{0}; write a number and a unit, as in 12h, 30d, 1y")]
    UnreadableAge(humantime::DurationError),
    /// The text is a number without a unit. Any unit may be meant, so none is proposed.
    #[error("the unit is missing; write {0}ms, {0}s, {0}m, {0}h or {0}d")]
    NoUnit(String),
    /// An age is a number without a unit. What is older gets deleted or skipped, so a small unit would do harm.
    #[error("the unit is missing; did you mean {0}d?")]
    AgeWithoutUnit(String),
    /// The unit is `M`, which means months but is easily mistaken for minutes.
    #[error("M would mean months; write m for minutes, as in 5m, or use the expression @monthly")]
    Months,
    /// The duration is negative.
    #[error("a duration must not be negative")]
    Negative,
    /// The duration is zero, which could mean "at once" or "no limit".
    #[error("a duration must not be zero; the minimum is {}", humantime::format_duration(*least))]
    Zero {
        /// The minimum.
        least: Duration,
    },
    /// The duration is below the minimum.
    #[error(
        "{} is too short; the minimum is {}",
        humantime::format_duration(*given),
        humantime::format_duration(*least)
    )]
    TooShort {
        /// The duration that was given.
        given: Duration,
        /// The minimum.
        least: Duration,
    },
    /// The duration is above the maximum.
    #[error("{} is too long; the maximum is {} h", humantime::format_duration(*given), most.as_secs() / 3600)]
    TooLong {
        /// The duration that was given.
        given: Duration,
        /// The maximum.
        most: Duration,
    },
    /// A retention period uses the unit `m`, which could be meant as either minutes or months.
    #[error("`m` may mean minutes or months: write `min` or `months`")]
    MinutesOrMonths,
}

impl DurationError {
    /// Replaces the hints by those for an age.
    fn for_age(self) -> Self {
        match self {
            Self::Unreadable(error) => Self::UnreadableAge(error),
            Self::NoUnit(number) => Self::AgeWithoutUnit(number),
            other => other,
        }
    }
}

/// Parses a time to live: [`MIN_TTL`] to [`MAX_TTL`].
///
/// # Errors
/// If `text` is malformed or out of range.
pub fn ttl(text: &str) -> Result<Duration, DurationError> {
    parse_in_range(text, MIN_TTL, MAX_TTL)
}

/// Parses a wait, a grace period or the length of a measurement: 1 ms to [`MAX_SPAN`]. Prints a warning if
/// the unit `M` (months) is used.
///
/// # Errors
/// If `text` is malformed or out of range.
pub fn span(text: &str) -> Result<Duration, DurationError> {
    let duration = parse_in_range(text, Duration::from_millis(1), MAX_SPAN)?;
    if text.contains('M') {
        crate::say::note(format_args!("in {text}, M means months; write m for minutes"));
    }
    Ok(duration)
}

/// Like [`span`], for the age from which something is deleted, skipped or selected.
pub(super) fn age(text: &str) -> Result<Duration, DurationError> {
    span(text).map_err(DurationError::for_age)
}

/// Parses a job's interval or timeout, in the same range as [`span`].
///
/// The unit `M` is rejected, because it is usually a typo for minutes. Units such as `months` and `y` are
/// accepted, but print a warning that they have a fixed length and do not follow the calendar.
///
/// # Errors
/// If `text` is malformed, is out of range, or uses the unit `M`.
pub fn of_job(text: &str) -> Result<Duration, DurationError> {
    if text.contains('M') {
        return Err(DurationError::Months);
    }
    let duration = span(text)?;
    let has_months_or_years = units(text).any(|unit| unit.starts_with("mo") || unit.starts_with('y'));
    if has_months_or_years {
        crate::say::note(format_args!(
            "{text} is a fixed {} seconds; the expressions @monthly and @yearly follow the calendar",
            duration.as_secs()
        ));
    }
    Ok(duration)
}

/// Like [`of_job`], but accepts zero, for options where it cannot mean "no limit".
pub(super) fn of_job_or_zero(text: &str) -> Result<Duration, DurationError> {
    match of_job(text) {
        Err(DurationError::Zero { .. }) => Ok(Duration::ZERO),
        other => other,
    }
}

/// Parses the value of `elect --drain`: 1 ms to 12 h.
///
/// # Errors
/// If `text` is malformed or out of range.
pub fn drain(text: &str) -> Result<Duration, DurationError> {
    parse_in_range(text, Duration::from_millis(1), MAX_DRAIN)
}

/// Parses the retention period of `entity keep-history`: 1 s to 100 years.
///
/// # Errors
/// If `text` is malformed or out of range. The unit `m` is refused, because minutes in place of months would
/// delete a history.
pub fn retention(text: &str) -> Result<Duration, DurationError> {
    if units(text).any(|unit| unit == "m") {
        return Err(DurationError::MinutesOrMonths);
    }
    parse_in_range(text, Duration::from_secs(1), MAX_RETENTION).map_err(DurationError::for_age)
}

/// Like [`retention`], but accepts zero, for `feed trim`.
pub(super) fn retention_or_zero(text: &str) -> Result<Duration, DurationError> {
    match retention(text) {
        Err(DurationError::Zero { .. }) => Ok(Duration::ZERO),
        other => other,
    }
}

/// Returns the units in a duration, such as `h` and `m` in `1h30m`, mixed with empty strings.
fn units(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphabetic())
}

/// Parses a duration from `least` to `most`, inclusive.
fn parse_in_range(text: &str, least: Duration, most: Duration) -> Result<Duration, DurationError> {
    let text = text.trim();
    // The second character is U+2212, the Unicode minus sign.
    if text.starts_with(['-', '−']) {
        return Err(DurationError::Negative);
    }
    if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) {
        return if text.bytes().all(|b| b == b'0') {
            Err(DurationError::Zero { least })
        } else {
            Err(DurationError::NoUnit(text.to_owned()))
        };
    }
    match humantime::parse_duration(text)? {
        Duration::ZERO => Err(DurationError::Zero { least }),
        given if given < least => Err(DurationError::TooShort { given, least }),
        given if given > most => Err(DurationError::TooLong { given, most }),
        given => Ok(given),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_common_formats() {
        for (text, ms) in
            [("300ms", 300), ("10s", 10_000), ("5m", 300_000), ("1h30m", 5_400_000), ("1 h", 3_600_000)]
        {
            assert_eq!(ttl(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        assert_eq!(ttl("24h"), Ok(MAX_TTL));
        assert_eq!(span("7d"), Ok(Duration::from_hours(168)));
    }

    /// Zero and huge durations are refused without a panic, and the error names the bound.
    #[test]
    fn rejects_malformed_and_out_of_range_values() {
        let unreadable = "write a number and a unit";
        for (texts, expected) in [
            ("0|0s|0ms|00|0h0m", "must not be zero; the minimum is 50ms"),
            ("-1s|-10| -5m", "must not be negative"),
            ("10", "the unit is missing; write 10ms, 10s"),
            ("1ns|999us|1ms|49ms", "too short; the minimum is 50ms"),
            ("25h|86400001ms|1y|300y|584542046090years", "too long; the maximum is 24 h"),
            ("| |1e9|s|ten|1.s|10 parsecs|18446744073709551616s|99999999999999999999ms", unreadable),
            ("18446744073709551615s", ""),
        ] {
            for text in texts.split('|') {
                assert!(
                    ttl(text).is_err_and(|error| error.to_string().contains(expected)),
                    "{text:?}: {:?}",
                    ttl(text)
                );
            }
        }
    }
}
