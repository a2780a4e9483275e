//! Reads and writes the JSON of stored values. New JSON is parsed back before it is stored, so that a
//! program never commits a value that it cannot load.

use crate::MAX_JSON_BYTES;
use bytes::Bytes;
use leasehold_runtime::extension::json;
use serde::{Serialize, de::DeserializeOwned};

/// The initial capacity of a buffer for JSON whose length is unknown, as in `serde_json::to_vec`.
pub(crate) const INITIAL_CAPACITY: usize = 128;

/// Parses JSON. The error quotes nothing of the input, so it is safe to log.
pub(crate) fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, String> {
    json::parse(json).map_err(|error| json::mismatch::<T>(json, &error))
}

/// Serializes a value for storage, and checks its size and that it can be read back. `what` names the value
/// in errors.
pub(crate) fn to_json<T: Serialize + DeserializeOwned>(what: &str, value: &T) -> Result<Bytes, String> {
    let (json, _read_back) = round_trip(what, value)?;
    Ok(json)
}

/// Like [`to_json`], but also returns the value that was read back from the JSON.
pub(crate) fn round_trip<T: Serialize + DeserializeOwned>(
    what: &str,
    value: &T,
) -> Result<(Bytes, T), String> {
    Ok(round_trip_if_changed(what, value, None)?.expect("only a value with a former JSON can be unchanged"))
}

/// Like [`round_trip`], but returns `None` if the JSON equals `previous`.
pub(crate) fn round_trip_if_changed<T: Serialize + DeserializeOwned>(
    what: &str,
    value: &T,
    previous: Option<&[u8]>,
) -> Result<Option<(Bytes, T)>, String> {
    let mut json = Vec::with_capacity(previous.map_or(INITIAL_CAPACITY, <[u8]>::len));
    serde_json::to_writer(&mut json, value)
        .map_err(|why| format!("the {what} cannot be written as JSON: {why}"))?;
    let written = json::inspect_nulls(value, &json);
    let is_unchanged = previous == Some(&json);
    if is_unchanged && !written.has_lossy_nulls() {
        return Ok(None);
    }
    check_size(what, json.len())?;
    // Some JSON cannot be read again. A NaN, for example, is written as `null`.
    let read_back = parse::<T>(&json).map_err(|why| format!("the {what} could not be read again: {why}"))?;
    written
        .ensure_restored(&read_back)
        .map_err(|why| format!("the {what} cannot be written as JSON: {why}"))?;
    if is_unchanged {
        return Ok(None);
    }
    Ok(Some((json.into_boxed_slice().into(), read_back)))
}

/// Fails if `bytes` exceeds [`MAX_JSON_BYTES`]. `what` names the value in the error.
pub(crate) fn check_size(what: &str, bytes: usize) -> Result<(), String> {
    if bytes > MAX_JSON_BYTES {
        return Err(format!("the {what} has {bytes} bytes as JSON, but may have {MAX_JSON_BYTES}"));
    }
    Ok(())
}
