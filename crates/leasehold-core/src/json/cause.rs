//! Takes the data out of the message of a deserializer. Only the parts that come from serde or from the type
//! are kept.

/// The names of many variants or fields can make a long list.
const MAX_EXPECTED_CHARS: usize = 300;

/// The messages with these beginnings have only names from the type.
const HARMLESS: [&str; 6] = [
    "missing field `",
    "duplicate field `",
    "data did not match any variant of untagged enum ",
    "no variant of enum ",
    "i128 is not supported",
    "u128 is not supported",
];

/// The messages with these beginnings go on with what was found, and end with what was expected.
const MISMATCHES: [&str; 5] =
    ["invalid type:", "invalid value:", "invalid length", "unknown variant", "unknown field"];

/// What serde calls the values of JSON, before it quotes them.
const KINDS: [&str; 8] =
    ["null", "boolean", "integer", "floating point", "character", "string", "sequence", "map"];

pub(super) fn without_data(message: &str) -> String {
    if HARMLESS.iter().any(|beginning| message.starts_with(beginning)) {
        return message.to_owned();
    }
    let Some(mismatch) = MISMATCHES.into_iter().find(|beginning| message.starts_with(beginning)) else {
        return "the type's own deserializer refuses it".to_owned();
    };
    let found = message[mismatch.len()..].trim_start();
    let subject = match KINDS.into_iter().find(|kind| found.starts_with(kind)) {
        Some(kind) => format!("{mismatch} {kind}"),
        None => mismatch.trim_end_matches(':').to_owned(),
    };
    // If the type has no names, the last such words can be a part of the data.
    let has_no_names = message.ends_with("there are no variants") || message.ends_with("there are no fields");
    match found.rsplit_once(", expected ") {
        Some((_, expected)) if !has_no_names => {
            format!("{subject}, expected {expected:.MAX_EXPECTED_CHARS$}")
        }
        _ => subject,
    }
}
