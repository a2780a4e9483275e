//! Keys as paths, `COLLECTION/GROUP` or `COLLECTION/GROUP/ITEM`, for stores with a tree of names.
//!
//! Not part of the stable API. The paths are stored, so they must not change.

use super::{Collection, Key};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

const ENCODE_SET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// Returns the path of a key.
#[must_use]
pub fn of(key: &Key) -> String {
    let path = format!("{}/{}", key.collection.as_str(), encode(&key.group));
    if key.item.is_empty() { path } else { path + "/" + &encode(&key.item) }
}

/// Parses a path into a key. Returns `None` if [`of`] could not have produced it.
#[must_use]
pub fn read(path: &str) -> Option<Key> {
    let mut parts = path.split('/');
    let collection = Collection::named(parts.next()?)?;
    let group = decode(parts.next()?)?;
    let item = if collection.has_items() { decode(parts.next()?)? } else { String::new() };
    if parts.next().is_some() {
        return None;
    }
    Some(Key::new(collection, &group, &item))
}

/// Percent-encodes everything except ASCII letters, digits, `-`, `_`, and dots after the first character.
#[must_use]
pub fn encode(name: &str) -> String {
    let encoded = utf8_percent_encode(name, ENCODE_SET).to_string();
    match encoded.strip_prefix('.') {
        Some(rest) => format!("%2E{rest}"),
        None => encoded,
    }
}

/// Returns the name that [`encode`] turns into this text, or `None` if there is no such name.
#[must_use]
pub fn decode(encoded: &str) -> Option<String> {
    let decoded = percent_decode_str(encoded).decode_utf8().ok()?.into_owned();
    // Accept only the canonical encoding, so that a path written by another program cannot alias a leasehold
    // key.
    if encode(&decoded) == encoded { Some(decoded) } else { None }
}
