//! Validates `Lease` objects for the fake Kubernetes API server.
//!
//! The error messages imitate those of the real server, including their grammar.

use super::refusal::{ApiResult, Refusal};
use serde_json::{Map, Value};

/// The maximum total size of an object's annotations, in bytes.
const MAX_ANNOTATION_BYTES: usize = 256 * 1024;
const MAX_SUBDOMAIN_LEN: usize = 253;
const MAX_LABEL_LEN: usize = 63;
/// The layout of a `MicroTime` up to its time zone. Each `0` stands for any digit.
const MICRO_TIME_LAYOUT: &str = "0000-00-00T00:00:00.000000";

/// Validates a lease by the rules of the real server.
pub(super) fn check(object: &Value) -> ApiResult<()> {
    let metadata = &object["metadata"];
    let name = metadata["name"].as_str().unwrap_or_default();
    check_metadata(name, metadata)?;
    check_spec(name, &object["spec"])
}

fn check_metadata(name: &str, metadata: &Value) -> ApiResult<()> {
    let invalid = |field: &str, problem: &str| Err(Refusal::invalid(name, field, problem));
    if name.is_empty() {
        return invalid("metadata.name", "Required value: name or generateName is required");
    }
    if !is_subdomain(name) {
        return invalid(
            "metadata.name",
            "Invalid value: a lowercase RFC 1123 subdomain must consist of lower case alphanumeric \
             characters, '-' or '.', and must start and end with an alphanumeric character",
        );
    }

    for (label, value) in fields(&metadata["labels"]) {
        if !is_qualified_name(label) || !is_label_value(value) {
            return invalid(
                "metadata.labels",
                "Invalid value: a valid label must be an empty string or consist of alphanumeric \
                 characters, '-', '_' or '.'",
            );
        }
    }

    let annotations = fields(&metadata["annotations"]);
    if annotations.clone().any(|(key, _)| !is_qualified_name(&key.to_lowercase())) {
        return invalid(
            "metadata.annotations",
            "Invalid value: name part must consist of alphanumeric characters, '-', '_' or '.'",
        );
    }
    if annotations.map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_ANNOTATION_BYTES {
        return invalid("metadata.annotations", "Too long: must have at most 262144 bytes");
    }
    Ok(())
}

fn check_spec(name: &str, spec: &Value) -> ApiResult<()> {
    let number = |field: &str| spec[field].as_i64();
    if let Some(seconds) = number("leaseDurationSeconds").filter(|seconds| *seconds <= 0) {
        let problem = format!("Invalid value: {seconds}: must be greater than 0");
        return Err(Refusal::invalid(name, "spec.leaseDurationSeconds", &problem));
    }
    if let Some(count) = number("leaseTransitions").filter(|count| *count < 0) {
        let problem = format!("Invalid value: {count}: must to greater or equal than 0");
        return Err(Refusal::invalid(name, "spec.leaseTransitions", &problem));
    }

    for field in ["acquireTime", "renewTime"] {
        if let Some(time) = spec[field].as_str()
            && !is_micro_time(time)
        {
            let message = format!(
                "Lease in version \"v1\" cannot be handled as a Lease: \
                 parsing time {time:?} as \"2006-01-02T15:04:05.000000Z07:00\""
            );
            return Err(Refusal::bad_request(message));
        }
    }
    Ok(())
}

/// Iterates over a JSON object of strings. A missing object counts as empty.
fn fields(map: &Value) -> impl Iterator<Item = (&str, &str)> + Clone {
    let entries = map.as_object().into_iter().flat_map(Map::iter);
    entries.map(|(name, value)| (name.as_str(), value.as_str().unwrap_or_default()))
}

/// Returns whether `name` is a lowercase RFC 1123 subdomain, as Kubernetes defines it.
fn is_subdomain(name: &str) -> bool {
    let is_part = |part: &str| {
        let is_allowed = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'-';
        !part.is_empty() && part.bytes().all(is_allowed) && !part.starts_with('-') && !part.ends_with('-')
    };
    name.len() <= MAX_SUBDOMAIN_LEN && name.split('.').all(is_part)
}

/// Returns whether `text` is valid as the value of a label, which may be empty.
fn is_label_value(text: &str) -> bool {
    let is_valid_end = |c: Option<char>| c.is_none_or(|c| c.is_ascii_alphanumeric());
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    text.len() <= MAX_LABEL_LEN
        && text.chars().all(is_allowed)
        && is_valid_end(text.chars().next())
        && is_valid_end(text.chars().next_back())
}

/// Returns whether `key` is a qualified name: `NAME` or `SUBDOMAIN/NAME`.
fn is_qualified_name(key: &str) -> bool {
    let is_name = |name: &str| !name.is_empty() && is_label_value(name);
    match key.split_once('/') {
        Some((prefix, name)) => is_subdomain(prefix) && is_name(name),
        None => is_name(key),
    }
}

/// Returns whether `time` looks like a Kubernetes `MicroTime`: RFC 3339 with exactly six fractional digits.
fn is_micro_time(time: &str) -> bool {
    let zone = time.get(MICRO_TIME_LAYOUT.len()..).unwrap_or_default();
    let is_zone = zone == "Z" || (zone.len() == "+00:00".len() && zone.starts_with(['+', '-']));
    let fits_layout = time.bytes().zip(MICRO_TIME_LAYOUT.bytes()).all(|(actual, expected)| match expected {
        b'0' => actual.is_ascii_digit(),
        separator => actual == separator,
    });
    is_zone && fits_layout
}
