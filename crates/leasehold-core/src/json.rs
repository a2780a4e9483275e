//! The JSON of users' values, for topics, notes, services and entities.
//!
//! A value must arrive as it was, or be refused while its writer can still act. An error of a reader says
//! where and why a value does not fit, and quotes none of its data, because such errors are stored and logged.

mod cause;
mod inspect;
mod path;

pub use inspect::{Inspection, inspect, names};
use serde::{Serialize, de::DeserializeOwned, ser::Error as _};
use serde_json::{Error, Result};
use std::any::type_name;

/// serde_json reads no more arrays and objects within each other.
const MAX_DEPTH: usize = 127;

/// Writes a value that is stored for a later reader, whose type is unknown.
///
/// # Errors
/// If the value would change, or if its own type could not read it, as far as `Serialize` shows that.
pub fn to_stored<T: Serialize + ?Sized>(value: &T) -> Result<String> {
    let json = serde_json::to_string(value)?;
    let inspection = inspect(value);
    inspection.refuse_lossy_nulls()?;
    if inspection.depth > MAX_DEPTH {
        return Err(Error::custom(format_args!(
            "it has {} levels, but only {MAX_DEPTH} can be read; make it flatter",
            inspection.depth
        )));
    }
    if let Some(place) = inspection.unreadable_under_tag {
        return Err(Error::custom(format_args!(
            "{place} has a 128-bit integer, or a map whose keys are not strings, and serde reads neither in \
             an enum with `#[serde(tag)]`; use strings, or add `content = \"data\"` to that attribute"
        )));
    }
    Ok(json)
}

/// Writes a value whose reader is waiting, and so reports by itself what it cannot read.
///
/// # Errors
/// If the value would change.
pub fn to_sent<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>> {
    let json = serde_json::to_vec(value)?;
    inspect_nulls(value, &json).refuse_lossy_nulls()?;
    Ok(json)
}

/// Like [`to_sent`], but accepts a `null` from which the type's own deserializer restores the value.
///
/// # Errors
/// If the value would change.
pub fn to_sent_as_same_type<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>> {
    let json = serde_json::to_vec(value)?;
    let written = inspect_nulls(value, &json);
    if written.has_lossy_nulls() {
        match parse::<T>(&json) {
            Ok(read_back) => written.ensure_restored(&read_back)?,
            Err(_) => written.refuse_lossy_nulls()?,
        }
    }
    Ok(json)
}

/// Like `inspect`, but spares the visit of a value whose `json` has no `null`.
pub fn inspect_nulls<T: Serialize + ?Sized>(value: &T, json: &[u8]) -> Inspection {
    if memchr::memmem::find(json, b"null").is_some() { inspect(value) } else { Inspection::default() }
}

/// Parses JSON.
///
/// # Errors
/// The error may quote data, so show only what [`explain`] makes of it.
pub fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    // Validating the whole input as UTF-8 once is faster than letting serde_json validate each string.
    str::from_utf8(json).map_or_else(|_| serde_json::from_slice(json), serde_json::from_str)
}

/// Says why parsing `json` as `T` has failed with `error`, and in which field, without any data.
///
/// The search for the field parses parts of `json` as `T` again.
#[must_use]
pub fn explain<T: DeserializeOwned>(json: &[u8], error: &Error) -> String {
    explain_with(json, error, &|json| serde_json::from_str::<T>(json).err().map(|error| message_of(&error)))
}

/// Like [`explain`], but names the type too.
#[must_use]
pub fn mismatch<T: DeserializeOwned>(json: &[u8], error: &Error) -> String {
    format!("not a `{}`: {}", type_name::<T>(), explain::<T>(json, error))
}

fn explain_with(json: &[u8], error: &Error, error_of: path::ErrorOf<'_>) -> String {
    // The messages about syntax are constants.
    if !error.is_data() {
        return error.to_string();
    }
    let message = message_of(error);
    let cause = cause::without_data(&message);
    match path::find(json, &message, error_of) {
        Some(path) if !path.is_empty() => format!("at `{path}`: {cause}"),
        None if error.line() > 0 => format!("{cause} at line {} column {}", error.line(), error.column()),
        _ => cause,
    }
}

/// Returns the text of an error without its position.
fn message_of(error: &Error) -> String {
    let text = error.to_string();
    let position = format!(" at line {} column {}", error.line(), error.column());
    text.strip_suffix(&position).unwrap_or(&text).to_owned()
}
