//! Forward compatibility of stored JSON records. For the crates of leasehold; not part of the public API.
//!
//! A newer version may add fields, which readers keep. It raises `v` for a change that readers must not
//! ignore. A record without `v` has format 1.
//!
//! To find the unknown fields, a record is parsed, serialized again, and compared with the stored text. The
//! fields that this round trip loses are merged into the record when it is written back.
//!
//! The module also has a stable [`checksum`], and the errors for migrating a store's *layout*: its tables or
//! keys, whose version is separate from the format of the records.

use crate::StoreErrorKind;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, Error},
};
use serde_json::Value;
use std::sync::Arc;

/// The format that this program writes.
const CURRENT_FORMAT: u64 = 1;
/// The initial capacity of the output buffer. A typical lease record fits without a reallocation.
const USUAL_RECORD_BYTES: usize = 512;
/// The text before the format's number, in the parse error for a record of a newer format.
const NEWER_FORMAT_PREFIX: &str = "upgrade this program: it has format ";
/// The fields that identify a nested object, in order of preference. If the first one that is present
/// changes, the object was replaced, for example by the next holder, and its unknown fields are dropped.
const IDENTITY_FIELDS: [&str; 6] = ["attempt", "slot", "fence", "ended", "since", "timetable"];

/// Returns the 32-bit FNV-1a hash of a text, which is the same in every process and version.
#[must_use]
pub fn checksum(text: &str) -> u32 {
    const OFFSET_BASIS: u32 = 0x811c_9dc5;
    const PRIME: u32 = 0x0100_0193;
    text.bytes().fold(OFFSET_BASIS, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(PRIME))
}

/// Checks that `text` does not begin with a record of a newer format.
///
/// Only the field `v` is examined. Malformed text passes this check, and is left for the record's parser to
/// reject.
///
/// # Errors
/// A message that names the newer format. [`DriverError::corrupt`](crate::driver::DriverError::corrupt) and
/// [`FencedError::unreadable`](crate::FencedError::unreadable) recognize it, and ask for an upgrade instead
/// of reporting a damaged record.
pub fn check(text: &[u8]) -> Result<(), String> {
    #[derive(Deserialize)]
    struct Header {
        v: u64,
    }
    // Serde also deserializes a struct from an array, so check that the text is an object.
    match Header::deserialize(&mut serde_json::Deserializer::from_slice(text)) {
        Ok(Header { v }) if v > CURRENT_FORMAT && text.starts_with(b"{") => {
            Err(format!("{NEWER_FORMAT_PREFIX}{v}"))
        }
        _ => Ok(()),
    }
}

/// Recovers the error kind from a message of [`check`], or returns `None` for any other message. This is
/// needed because the public parsers return text, which drivers in other crates pass on.
pub(crate) fn newer(key: &str, problem: &str) -> Option<StoreErrorKind> {
    let found = problem.rsplit_once(NEWER_FORMAT_PREFIX)?.1.parse().ok()?;
    Some(StoreErrorKind::NewerFormat { key: key.into(), found, known: CURRENT_FORMAT })
}

/// Returns the error for a store whose data still has layout version 1, and must be migrated first.
#[must_use]
pub fn not_migrated(what: impl std::fmt::Display) -> StoreErrorKind {
    let problem = format!(
        "{what} has layout version 1, of an earlier version of leasehold, and was not changed: stop the \
         programs of that version, then run `leasehold doctor --migrate`, which keeps tokens, marks and notes"
    );
    StoreErrorKind::NotLaidOut(problem.into())
}

/// Returns the error for a migration that cannot proceed because `what` is still held.
#[must_use]
pub fn still_held(what: impl std::fmt::Display) -> StoreErrorKind {
    let problem = format!(
        "the store cannot be migrated while {what} is held: stop its holder, or wait for the ttl if that has \
         crashed, then run `leasehold doctor --migrate` again"
    );
    StoreErrorKind::NotLaidOut(problem.into())
}

/// The format version of a record, stored as its field `v`. It also carries the unknown fields of the record
/// and its nested objects, because their public types have no place for them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Format(Option<Arc<RoundTrip>>);

/// A record as it was stored, and as this version would write it. The difference is the unknown fields.
#[derive(Debug)]
struct RoundTrip {
    stored: Value,
    understood: Value,
}

impl Format {
    /// The current format, without unknown fields.
    pub(crate) const NEW: Self = Self(None);

    /// Parses a record, and returns it with the `Format` that preserves its unknown fields.
    pub(crate) fn read<T: Serialize + DeserializeOwned>(text: &str) -> Result<(T, Self), String> {
        Self::parse(text).map_err(|error| describe_parse_error(text, &error))
    }

    fn parse<T: Serialize + DeserializeOwned>(text: &str) -> serde_json::Result<(T, Self)> {
        let record: T = serde_json::from_str(text)?;
        // Fast path: if the text survives a round trip, it has no unknown fields.
        if serde_json::to_string(&record)? == text {
            return Ok((record, Self::NEW));
        }

        let stored: Value = serde_json::from_str(text)?;
        let understood = serde_json::to_value(&record)?;
        if stored == understood {
            return Ok((record, Self::NEW));
        }
        Ok((record, Self(Some(Arc::new(RoundTrip { stored, understood })))))
    }

    /// Parses a record that is not written back, so its unknown fields need not be found.
    pub(crate) fn read_only<T: DeserializeOwned>(text: &str) -> Result<T, String> {
        serde_json::from_str(text).map_err(|error| describe_parse_error(text, &error))
    }

    /// Serializes a record, and restores the unknown fields that it was read with. A nested object that was
    /// removed or replaced loses its unknown fields.
    pub(crate) fn write(&self, record: &impl Serialize) -> String {
        // Serializing numbers and strings cannot fail.
        let Some(round_trip) = &self.0 else {
            let mut json = Vec::with_capacity(USUAL_RECORD_BYTES);
            let _ = serde_json::to_writer(&mut json, record);
            return String::from_utf8(json).unwrap_or_default();
        };
        let mut next = serde_json::to_value(record).unwrap_or_default();
        restore_unknown_fields(&mut next, &round_trip.understood, &round_trip.stored);
        next.to_string()
    }
}

/// Returns the message for a record that failed to parse. A newer format takes precedence over serde's error.
fn describe_parse_error(text: &str, error: &serde_json::Error) -> String {
    check(text.as_bytes()).err().unwrap_or_else(|| error.to_string())
}

/// Copies the unknown fields, which `stored` has and `understood` lacks, into `next`, the record that is
/// about to be written. Descends into the nested objects whose [`identity`] is unchanged.
fn restore_unknown_fields(next: &mut Value, understood: &Value, stored: &Value) {
    match (next, understood, stored) {
        (Value::Object(next), Value::Object(understood), Value::Object(stored)) => {
            for (name, stored_part) in stored {
                match (next.get_mut(name), understood.get(name)) {
                    // The round trip lost this field, so it is unknown to this version.
                    (None, None) => {
                        next.insert(name.clone(), stored_part.clone());
                    }
                    // A known part that was not replaced may have unknown fields of its own.
                    (Some(next_part), Some(understood_part))
                        if identity(next_part) == identity(understood_part) =>
                    {
                        restore_unknown_fields(next_part, understood_part, stored_part);
                    }
                    // This version has added, removed or replaced the part.
                    _ => {}
                }
            }
        }
        (Value::Array(next), Value::Array(understood), Value::Array(stored)) => {
            // Elements may have moved, so match them by identity instead of by position.
            for (understood_part, stored_part) in understood.iter().zip(stored) {
                if let Some(next_part) =
                    next.iter_mut().find(|part| identity(part) == identity(understood_part))
                {
                    restore_unknown_fields(next_part, understood_part, stored_part);
                }
            }
        }
        _ => {}
    }
}

/// Returns the value of the first of the [`IDENTITY_FIELDS`] that `part` has.
fn identity(part: &Value) -> Option<&Value> {
    IDENTITY_FIELDS.iter().find_map(|name| part.get(name))
}

/// All values are equal, so that unknown fields do not affect the comparison of records.
impl PartialEq for Format {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Format {}

impl Serialize for Format {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(CURRENT_FORMAT)
    }
}

impl<'de> Deserialize<'de> for Format {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match u64::deserialize(deserializer)? {
            CURRENT_FORMAT => Ok(Self::NEW),
            found => Err(D::Error::custom(format_args!("it has format {found}, not {CURRENT_FORMAT}"))),
        }
    }
}
