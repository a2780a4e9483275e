//! Finds the field for which JSON does not decode, such as `items[2].prices.*`.
//!
//! A wrapper of the deserializer, such as `serde_path_to_error`, sees nothing within a tagged enum or a
//! flattened struct, which serde buffers. Nor can it tell the name of a field from the key of a map, which may
//! be data. So this module decodes changed copies of the JSON, and compares their errors.
//!
//! At each level, the suspect is the last part of the shortest beginning that has the same error. It is at
//! fault if repeating it changes nothing, because the type then has not come past it.

use serde::de::IgnoredAny;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The search goes no deeper once the sizes of the JSON at all its levels would exceed this. A level decodes
/// that JSON about ten times.
const MAX_SEARCHED_BYTES: usize = 2 << 20;
const MAX_LEVELS: usize = 16;
/// A key that no type has as a field.
const STRANGE_KEY: &str = r#""?""#;
/// Few types read both of these values.
const STRANGE_VALUES: [&str; 2] = ["[null,{}]", "null"];

/// Decodes JSON as the user's type, and returns the message of the error, without its position.
pub(super) type ErrorOf<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Returns the path of the part that has caused `error`, with `*` for the key of a map. It is empty if that is
/// the whole value, and may end early in a large one. Returns `None` if no search is possible.
pub(super) fn find(json: &[u8], error: &str, error_of: ErrorOf<'_>) -> Option<String> {
    let json = str::from_utf8(json).ok()?;
    let levels = MAX_LEVELS.min(MAX_SEARCHED_BYTES / json.len().max(1));
    // The user's deserializer may panic for a copy, which must neither end the process nor hide the error.
    if levels == 0 || cfg!(panic = "abort") {
        return None;
    }
    let mut path = String::new();
    let mut search = Search { error, error_of, before: String::new(), after: String::new() };
    let _ = catch_unwind(AssertUnwindSafe(|| {
        let mut value = json.trim();
        for _ in 0..levels {
            let Some((step, inner)) = search.descend(value) else { break };
            path.push_str(&step);
            value = inner;
        }
    }));
    Some(path.trim_start_matches('.').to_owned())
}

/// An element of an array, or a member of an object, as JSON.
#[derive(Clone, Copy)]
struct Part<'a> {
    key: Option<&'a str>,
    value: &'a str,
}

struct Search<'a> {
    error: &'a str,
    error_of: ErrorOf<'a>,
    /// The JSON around the parts of the array or object that is being searched.
    before: String,
    after: String,
}

impl Search<'_> {
    /// Returns the step to the faulty part of `value`, and that part, unless `value` itself is at fault.
    fn descend<'j>(&mut self, value: &'j str) -> Option<(String, &'j str)> {
        let mut parts = split(value)?;
        self.before.push_str(&value[..1]);
        self.after.insert_str(0, &value[value.len() - 1..]);

        let mut index = self.find_suspect(&parts)?;
        // An enum's tag can follow its faulty field, and is then the first suspect.
        if parts[index].key.is_some() && !self.is_at_fault(&parts[..index], parts[index]) {
            parts[..=index].rotate_right(1);
            index = self.find_suspect(&parts)?;
        }
        let (earlier, part) = (&parts[..index], parts[index]);
        if !self.is_at_fault(earlier, part) {
            return None;
        }
        let step = match part.key {
            None => format!("[{index}]"),
            Some(key) if self.is_name(earlier, key, part.value) => format!(".{}", key.trim_matches('"')),
            Some(_) => ".*".to_owned(),
        };
        self.before = self.json_until(earlier, &[Part { value: "", ..part }]);
        Some((step, part.value))
    }

    /// Returns the index of the last part in the shortest beginning that has the error.
    fn find_suspect(&self, parts: &[Part<'_>]) -> Option<usize> {
        let counts = Vec::from_iter(0..=parts.len());
        let count = counts.partition_point(|&count| !self.has_error(&parts[..count], &[]));
        count.checked_sub(1).filter(|&index| index < parts.len())
    }

    fn is_at_fault(&self, earlier: &[Part<'_>], part: Part<'_>) -> bool {
        self.has_error(earlier, &[part, part])
    }

    /// Returns whether the key is the name of a field or a variant, and so comes from the type.
    fn is_name(&self, earlier: &[Part<'_>], key: &str, value: &str) -> bool {
        let name = key.trim_matches('"');
        let without = self.error_with(earlier, &[]);
        if without == Some(format!("missing field `{name}`")) {
            return true;
        }
        let renamed = |value| self.error_with(earlier, &[Part { key: Some(STRANGE_KEY), value }]);
        let refusal = renamed(value).unwrap_or_default();
        if refusal.starts_with("unknown field `?`") || refusal.starts_with("unknown variant `?`") {
            return refusal.split('`').skip(3).step_by(2).any(|expected| expected == name);
        }
        // A struct ignores another key, whatever its value. A map reads each key and each value.
        let ignores_others = STRANGE_VALUES.into_iter().chain([value]).all(|value| renamed(value) == without);
        // A map of any values ignores as much, but then only the key can be at fault.
        let depends_on_value = STRANGE_VALUES
            .into_iter()
            .any(|value| !self.has_error(earlier, &[Part { key: Some(key), value }]));
        ignores_others && depends_on_value
    }

    fn has_error(&self, earlier: &[Part<'_>], last: &[Part<'_>]) -> bool {
        self.error_with(earlier, last).is_some_and(|error| error == self.error)
    }

    /// Decodes a copy in which the searched array or object has only these parts.
    fn error_with(&self, earlier: &[Part<'_>], last: &[Part<'_>]) -> Option<String> {
        (self.error_of)(&(self.json_until(earlier, last) + &self.after))
    }

    fn json_until(&self, earlier: &[Part<'_>], last: &[Part<'_>]) -> String {
        let mut json = self.before.clone();
        for (index, part) in earlier.iter().chain(last).enumerate() {
            if index > 0 {
                json.push(',');
            }
            if let Some(key) = part.key {
                json.extend([key, ":"]);
            }
            json.push_str(part.value);
        }
        json
    }
}

/// Returns the parts of an array or an object in their order, and with their exact text.
fn split(json: &str) -> Option<Vec<Part<'_>>> {
    let is_object = json.starts_with('{');
    let mut rest =
        if is_object { json[1..].strip_suffix('}')? } else { json.strip_prefix('[')?.strip_suffix(']')? };
    let mut parts = Vec::new();
    while !rest.trim_start().is_empty() {
        let key = if is_object { Some(take_value(&mut rest)?) } else { None };
        parts.push(Part { key, value: take_value(&mut rest)? });
    }
    Some(parts)
}

/// Takes the next value off `json`, with the separator before it.
fn take_value<'j>(json: &mut &'j str) -> Option<&'j str> {
    let rest = json.trim_start().trim_start_matches([',', ':']).trim_start();
    let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let (value, after) = rest.split_at(values.byte_offset());
    *json = after;
    Some(value)
}
