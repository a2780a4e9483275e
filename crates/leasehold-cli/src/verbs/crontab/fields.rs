//! Rewrites cron time fields that [`Timetable`] would reject: random values (`A~B`), and steps that are
//! longer than their field. Also detects dates that never occur.

use leasehold::schedule::Timetable;
use sha2::{Digest, Sha256};

/// The range of values that a time field accepts.
struct Field {
    first: u32,
    last: u32,
    /// The default upper bound of a random value. For days it is the 28th, which every month has.
    last_random: u32,
    /// The names of the values from `first` on, separated by spaces.
    names: &'static str,
}

/// The number of fields in a classic expression, which begins with the minute. Longer ones begin with the
/// second.
const CLASSIC_FIELD_COUNT: usize = 5;
/// Cron accepts this number for Sunday, as well as 0.
const ALTERNATE_SUNDAY: u32 = 7;

/// The fields in order: second, minute, hour, day of month, month, day of week.
const FIELDS: [Field; 6] = [
    Field { first: 0, last: 59, last_random: 59, names: "" },
    Field { first: 0, last: 59, last_random: 59, names: "" },
    Field { first: 0, last: 23, last_random: 23, names: "" },
    Field { first: 1, last: 31, last_random: 28, names: "" },
    Field { first: 1, last: 12, last_random: 12, names: "jan feb mar apr may jun jul aug sep oct nov dec" },
    Field { first: 0, last: 6, last_random: 6, names: "sun mon tue wed thu fri sat" },
];

/// A rewritten expression, with a warning if a step had to be clamped.
pub(super) struct ResolvedExpression {
    pub(super) expression: String,
    pub(super) warning: Option<String>,
}

/// Replaces each `~` with a value derived from `seed`, and clamps steps to the length of their field. Fails
/// if a random range is invalid. Other mistakes are left for [`Timetable`] to reject.
pub(super) fn resolve(expression: &str, seed: &str) -> Result<ResolvedExpression, String> {
    let mut words: Vec<_> = expression.split(' ').map(str::to_owned).collect();
    let mut warning = None;

    // A shorthand such as `@daily` has no fields, and an expression of five fields has no seconds.
    let absent_fields = match words.len() {
        _ if expression.starts_with('@') => FIELDS.len(),
        CLASSIC_FIELD_COUNT => 1,
        _ => 0,
    };

    for (word, (field_index, field)) in words.iter_mut().zip(FIELDS.iter().enumerate().skip(absent_fields)) {
        let mut parts = Vec::new();
        for (index, part) in word.split(',').enumerate() {
            let (range, step) = match part.split_once('/') {
                Some((range, step)) => (range, Some(step)),
                None => (part, None),
            };
            let Field { first, last, .. } = field;
            let value_count = last - first + 1;
            let step_size = step.and_then(|step| step.parse::<u32>().ok());

            if let Some((from, to)) = range.split_once('~') {
                let hash = stable_hash(seed, field_index, index);
                let Some(value) = field.choose(from, to, step, hash) else {
                    return Err(format!(
                        "{part:?} is not a valid random range: write ~, or A~B with {first} <= A <= B <= \
                         {last}"
                    ));
                };
                parts.push(value);
            } else if step_size.is_some_and(|size| size > value_count) {
                warning = Some(format!(
                    "the step of {part} is longer than its field, so only the first value matches, as under \
                     cron: for a longer interval, write @every 90m or the like"
                ));
                parts.push(format!("{range}/{value_count}"));
            } else {
                parts.push(part.to_owned());
            }
        }
        *word = parts.join(",");
    }
    Ok(ResolvedExpression { expression: words.join(" "), warning })
}

/// Returns the pseudo-random number for one comma-separated part of a field. This must never change, because
/// all hosts and versions have to agree on when a job is due.
fn stable_hash(seed: &str, field_index: usize, part_index: usize) -> u32 {
    let digest = Sha256::digest(format!("{seed}\n{field_index}\n{part_index}"));
    u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
}

impl Field {
    /// Parses a number or a name. Returns `default` for an empty text, and `None` for an invalid one.
    fn parse_value(&self, text: &str, default: u32) -> Option<u32> {
        if text.is_empty() {
            return Some(default);
        }
        let name_match =
            (self.first..).zip(self.names.split(' ')).find(|(_, name)| name.eq_ignore_ascii_case(text));
        let number = name_match.map(|(number, _)| number).or_else(|| text.parse().ok())?;
        // This widens only the day of the week. All other fields end above 7.
        let valid = self.first..=self.last.max(ALTERNATE_SUNDAY);
        valid.contains(&number).then_some(number)
    }

    /// Resolves `from~to` deterministically from `hash`. Returns `None` if the range or the step is invalid.
    ///
    /// Without a `step`, the result is a single value. With one, it is a range with a shifted start. For
    /// example, with a hash of 23, `0~59` becomes `23`, and `0~59/10` becomes `3-59/10`.
    fn choose(&self, from: &str, to: &str, step: Option<&str>, hash: u32) -> Option<String> {
        let from = self.parse_value(from, self.first)?;
        let default_to = if step.is_some() { self.last } else { self.last_random };
        let to = self.parse_value(to, default_to.max(from))?;
        let count = to.checked_sub(from)? + 1;
        Some(match step {
            None => (from + hash % count).to_string(),
            Some(step) => {
                let step = step.parse::<u32>().ok().filter(|step| *step > 0)?.min(count);
                format!("{}-{to}/{step}", from + hash % step)
            }
        })
    }
}

/// Returns whether each field is valid, but no month has such a day. People write 31 February to switch a job
/// off.
pub(super) fn is_never_due(expression: &str) -> bool {
    let words: Vec<_> = expression.split(' ').collect();
    let day_index = if words.len() == CLASSIC_FIELD_COUNT { 2 } else { 3 };
    let month_index = day_index + 1;
    let is_valid_with_wildcard_at = |index: usize| {
        let mut words = words.clone();
        let Some(word) = words.get_mut(index) else { return false };
        *word = "*";
        Timetable::cron(&words.join(" "), "UTC").is_ok()
    };
    Timetable::cron(expression, "UTC").is_err()
        && is_valid_with_wildcard_at(day_index)
        && is_valid_with_wildcard_at(month_index)
}
