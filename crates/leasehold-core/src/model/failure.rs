//! [`WorkFailure`], which tells operators why the work of a term has failed.

use crate::name::masked;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use std::sync::Arc;

/// How much room an error may take in one layer of JSON, in bytes. It must fit beside the largest note in an
/// object of Kubernetes, and in a notification of PostgreSQL.
const MAX_STORED_BYTES: usize = 800;
const ELLIPSIS: &str = "...";
/// These and all characters beyond ASCII are stored percent-encoded, because a database whose encoding lacks
/// one of them would refuse the release.
const ENCODED: &AsciiSet = &CONTROLS.add(b'%');

/// The failure of a term's work, as [`Predecessor::failure`](crate::Predecessor::failure) returns it. It is
/// for people to read, and no decision depends on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkFailure {
    /// How many terms in a row have failed, on any replicas.
    pub in_a_row: u32,
    /// Where to find the last error, or the beginning of its text. Any client of the store may have written
    /// it, so escape it for display.
    pub error: Option<Arc<str>>,
}

impl WorkFailure {
    /// What is known of a failed term that has stored no details.
    pub(crate) const UNEXPLAINED: Self = Self { in_a_row: 1, error: None };

    /// Keeps the beginning of `error` as one line, without the passwords of addresses.
    #[must_use]
    pub fn new(error: &str) -> Self {
        // Mask first, because a password is not recognized in an address that is cut off.
        let mut line = masked(error).replace(char::is_control, " ");
        if line.chars().map(stored_bytes).sum::<usize>() > MAX_STORED_BYTES {
            let mut used = ELLIPSIS.chars().map(stored_bytes).sum::<usize>();
            let has_room = |character: &char| {
                used += stored_bytes(*character);
                used <= MAX_STORED_BYTES
            };
            line = line.chars().take_while(has_room).chain(ELLIPSIS.chars()).collect();
        }
        Self::from_parts(1, line.trim())
    }

    fn from_parts(in_a_row: u32, error: &str) -> Self {
        Self { in_a_row, error: if error.is_empty() { None } else { Some(error.into()) } }
    }

    /// Returns the stored form, such as `failures=3;error=no such table`.
    pub(crate) fn to_text(&self) -> String {
        let error = utf8_percent_encode(self.error.as_deref().unwrap_or_default(), ENCODED);
        format!("failures={};error={error}", self.in_a_row)
    }

    /// Parses the stored form, and returns `None` for any other text.
    pub(crate) fn from_text(text: &str) -> Option<Self> {
        let (in_a_row, error) = text.strip_prefix("failures=")?.split_once(";error=")?;
        Some(Self::from_parts(in_a_row.parse().ok()?, &percent_decode_str(error).decode_utf8_lossy()))
    }
}

/// Returns the most room that a character can take, once it is encoded or escaped.
const fn stored_bytes(character: char) -> usize {
    if character.is_ascii() && character != '%' { 2 } else { 3 * character.len_utf8() }
}
