//! Notes with a type: a value and the version of its schema, in one JSON object.
//!
//! During a rolling upgrade, programs of two versions read each other's notes, and an older one may be
//! elected after a newer one. So a note names its schema version, and an unreadable note is distinguished
//! from a missing one.

use super::{Note, NoteTooLarge};
use crate::{Fence, json};
use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};

/// The beginning of every typed note. It distinguishes typed notes from a program's own JSON. Trying to parse
/// would not suffice, because serde also reads an array such as `[1, 2]` as a [`Versioned`].
const TYPED_PREFIX: &[u8] = b"{\"leasehold-note\":";

/// A typed note as it is stored.
#[derive(Serialize, Deserialize)]
struct Versioned<B> {
    #[serde(rename = "leasehold-note")]
    version: u32,
    body: B,
}

/// A value could not be written as a note. Nothing was stored.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum EncodeError {
    /// The value, with the version of its schema, is too large.
    #[error(transparent)]
    TooLarge(#[from] NoteTooLarge),
    /// The value cannot be written as JSON, for example because it is a map whose keys are neither strings
    /// nor numbers, or it would not come back as it is, like a NaN.
    #[error("the value cannot be written as JSON: {0}")]
    Shape(#[source] serde_json::Error),
}

crate::debug_as_message!(EncodeError);

/// A note exists, but could not be decoded as the requested type and version.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("the note left under fence {} ({} bytes) cannot be read: {fault}{detail}", .note.from(), .note.bytes().len())]
pub struct UnreadableNote {
    /// The note.
    pub note: Note,
    /// Why the note cannot be read.
    pub fault: NoteFault,
    /// The end of the message, with the field that does not fit and the reason. It may be empty.
    detail: String,
}

crate::debug_as_message!(UnreadableNote);

/// Why a note cannot be read.
///
/// The contents of the note are not shown, because they may be sensitive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NoteFault {
    /// The note is plain bytes, or is damaged.
    #[error("it is not a typed note; its writer left plain bytes, or the note is damaged")]
    Untyped,
    /// The note's schema version differs from the requested one.
    #[error("it has schema version {found}, but version {wanted} was requested")]
    Version {
        /// The version of the note.
        found: u32,
        /// The version that was asked for.
        wanted: u32,
    },
    /// The note has the right version of the schema, but its value does not fit the type.
    #[error("its value does not match the type of version {version}, at line {line} column {column}")]
    Body {
        /// The version of the note's schema.
        version: u32,
        /// The line at which parsing failed, counted from 1.
        line: usize,
        /// The column at which parsing failed.
        column: usize,
    },
}

impl Note {
    /// Creates a note that contains `value` and the version of its schema. `from` is the fencing token of the
    /// term.
    ///
    /// Use a new version for each change that an older program would misread. A new field with a default
    /// needs no new version.
    ///
    /// # Errors
    /// [`EncodeError`] if the value cannot be written as JSON, if it would not come back as it is, like a NaN or
    /// `Some(None)`, or if the note is larger than [`MAX_NOTE_BYTES`](super::MAX_NOTE_BYTES).
    pub fn encode<T: Serialize + ?Sized>(from: Fence, version: u32, value: &T) -> Result<Self, EncodeError> {
        let text = json::to_stored(&Versioned { version, body: value }).map_err(EncodeError::Shape)?;
        Ok(Self::new(from, text.into_bytes())?)
    }

    /// Returns the version of the schema. `None` if the note is plain bytes or is damaged.
    #[must_use]
    pub fn version(&self) -> Option<u32> {
        if !self.bytes().starts_with(TYPED_PREFIX) {
            return None;
        }
        let note: Versioned<IgnoredAny> = serde_json::from_slice(self.bytes()).ok()?;
        Some(note.version)
    }

    /// Reads the value of a note whose schema has this version. A program that can read several versions
    /// calls [`Self::version`] first.
    ///
    /// # Errors
    /// [`UnreadableNote`] if the note is plain bytes or damaged, if it has another version, or if its value
    /// does not fit `T`.
    pub fn decode<T: DeserializeOwned>(&self, version: u32) -> Result<T, UnreadableNote> {
        let unreadable = |fault| UnreadableNote { note: self.clone(), fault, detail: String::new() };
        let Some(found) = self.version() else { return Err(unreadable(NoteFault::Untyped)) };
        if found != version {
            return Err(unreadable(NoteFault::Version { found, wanted: version }));
        }
        match serde_json::from_slice::<Versioned<T>>(self.bytes()) {
            Ok(note) => Ok(note.body),
            Err(error) => {
                let fault = NoteFault::Body { version, line: error.line(), column: error.column() };
                let detail = format!(": {}", json::explain::<Versioned<T>>(self.bytes(), &error));
                Err(UnreadableNote { detail, ..unreadable(fault) })
            }
        }
    }
}
