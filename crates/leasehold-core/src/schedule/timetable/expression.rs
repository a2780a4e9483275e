//! Parses a cron expression, and reports which field is wrong.

use super::TimetableError;
use croner::{
    Cron,
    parser::{CronParser, FixedTimeRule, Year},
};
use jiff::civil::date;

/// The longest expression, in bytes. One that lists all sixty minutes has 177.
pub(super) const MAX_BYTES: usize = 250;

/// The `@` names, each with the fields that it stands for.
const NICKNAMES: [(&str, &str); 7] = [
    ("@hourly", "0 * * * *"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@weekly", "0 0 * * SUN"),
    ("@monthly", "0 0 1 * *"),
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
];

/// Describes one field of an expression, for validation and error messages.
struct FieldSpec {
    name: &'static str,
    /// The allowed values, as an error message lists them.
    values: &'static str,
    /// The number of values, which is also the longest step.
    count: u8,
}

const FIELDS: [FieldSpec; 6] = [
    FieldSpec { name: "second", values: "0 to 59", count: 60 },
    FieldSpec { name: "minute", values: "0 to 59", count: 60 },
    FieldSpec { name: "hour", values: "0 to 23", count: 24 },
    FieldSpec { name: "day of the month", values: "1 to 31, L, LW or 15W", count: 31 },
    FieldSpec { name: "month", values: "1 to 12 or JAN to DEC", count: 12 },
    FieldSpec { name: "day of the week", values: "0 to 7 or SUN to SAT, FRI#2 or FRIL", count: 7 },
];

/// Parses an expression of five or six fields, or an `@` name. An expression that never matches is an error.
pub(super) fn parse(expression: &str) -> Result<Cron, TimetableError> {
    let invalid = |problem: String| TimetableError::expression(expression, problem);
    if expression.len() > MAX_BYTES {
        return Err(invalid(format!("it has {} bytes; at most {MAX_BYTES} are allowed", expression.len())));
    }

    let fields: Vec<&str> =
        expand_nickname(expression.trim_ascii()).map_err(invalid)?.split_ascii_whitespace().collect();
    let [_second, without_second @ ..] = &FIELDS;
    let specs = match fields.len() {
        5 => without_second.as_slice(),
        6 => FIELDS.as_slice(),
        7 => return Err(invalid("its seventh field is the year, which can only be *".into())),
        count => {
            return Err(invalid(format!(
                "it has {count} fields, but needs five: minute, hour, day of the month, month and day of the \
                 week; an optional sixth at the front is for seconds"
            )));
        }
    };

    let parser =
        CronParser::builder().year(Year::Disallowed).fixed_time_rule(FixedTimeRule::NoWildcard).build();
    for (index, (text, spec)) in fields.iter().zip(specs).enumerate() {
        // `croner` does not report which field is wrong, so each field is parsed alone.
        let mut probe_fields = vec!["*"; fields.len()];
        probe_fields[index] = text;
        if !spec.allows(text) || parser.parse(&probe_fields.join(" ")).is_err() {
            let FieldSpec { name, values, count } = spec;
            return Err(invalid(format!(
                "its {name} is {text:?}, but must be {values}; a range (1-5), a step (*/2, 1-5/2) of at most \
                 {count}, a list with commas, or * for all"
            )));
        }
    }

    let cron = parser.parse(&fields.join(" ")).map_err(|error| invalid(error.to_string()))?;
    if !has_occurrence(&cron) {
        return Err(invalid("it matches no day of any year".to_owned()));
    }
    Ok(cron)
}

/// Returns whether `cron` ever matches. `croner` searches up to the year 4999, so starting 28 years before
/// keeps the search short. That is enough for each date to fall on each day of the week.
fn has_occurrence(cron: &Cron) -> bool {
    let start = date(4971, 12, 31).at(23, 59, 59, 0);
    let inclusive = false;
    cron.find_next_occurrence(&start, inclusive).is_ok()
}

/// Replaces an `@` name by its fields, and fails if it is unknown. Other expressions are returned unchanged.
fn expand_nickname(expression: &str) -> Result<&str, String> {
    if !expression.starts_with('@') {
        return Ok(expression);
    }
    if let Some(&(_, fields)) = NICKNAMES.iter().find(|(name, _)| name.eq_ignore_ascii_case(expression)) {
        return Ok(fields);
    }
    if expression.eq_ignore_ascii_case("@reboot") {
        let problem = "@reboot is not supported, because replicas start at different times; run such work \
                       when your program starts";
        return Err(problem.to_owned());
    }
    let names = NICKNAMES.map(|(name, _)| name).join(", ");
    Err(format!("an expression that begins with @ must be one of {names}, or @every with an interval"))
}

impl FieldSpec {
    /// Returns `false` for what `croner` would accept but misread: `ſun` (with a Unicode long s) as `SUN`,
    /// `15W3` as `15W`, `5#2L` as `5L`, and `*/90` minutes as an hour.
    fn allows(&self, text: &str) -> bool {
        text.is_ascii() && text.split(',').all(|part| self.allows_part(part))
    }

    fn allows_part(&self, part: &str) -> bool {
        let is_step_valid = match part.split_once('/') {
            Some((_, digits)) => digits.parse::<u8>().is_ok_and(|step| step <= self.count),
            None => true,
        };
        // Exactly one character must follow the `#` of `FRI#2`.
        let is_nth_valid = part.split_once('#').is_none_or(|(_, nth)| nth.len() == 1);
        // Nothing may follow a nearest working day, such as `15W`.
        let is_working_day = |pair: &[u8]| matches!(pair, [b'0'..=b'9', b'W' | b'w']);
        let bytes_after_w = part.as_bytes().windows(2).rev().position(is_working_day);
        is_step_valid && is_nth_valid && matches!(bytes_after_w, None | Some(0))
    }
}
