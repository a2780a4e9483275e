//! The format of an entry in Redis: a fixed-width header line, and then the value.
//!
//! The header has four words: the version, the expiry, the [origin](StoredEntry::origin), and the id of the
//! session (the writing process) with which the entry ends. `scripts/entry.lua` implements the same format.
//!
//! For example, this is the header of an entry that has replaced version `fedcba9876543210`, and has no
//! session:
//!
//! ```text
//! 0123456789abcdef 1700000015001 fedcba9876543210 ----------------
//! ```

use leasehold_core::driver::{Entry, Liveness};
use std::{str::from_utf8, time::Duration};

/// The placeholder for a missing version, origin or session.
pub(crate) const NONE: &str = "----------------";

/// The length of a version, an origin or a session id, in bytes.
pub(crate) const ID_LEN: usize = 16;
const EXPIRY_DIGITS: usize = 13;
/// Three ids, the expiry, and the three spaces between them.
const HEADER_LEN: usize = 3 * ID_LEN + EXPIRY_DIGITS + 3;

/// An entry, and the remaining fields of its header.
#[derive(Debug, Clone)]
pub(crate) struct StoredEntry {
    pub(crate) entry: Entry,
    /// One of two things, depending on how the entry is stored:
    ///
    /// - For a Redis string: the previous version, or [`NONE`]. It lets a retried write recognize that its
    ///   first attempt succeeded, even if another write has followed.
    /// - For a field of a hash: the creation time, in microseconds since the Unix epoch on the server's
    ///   clock. Listings are sorted by it.
    pub(crate) origin: String,
    /// The expiry in ms on the server's clock. An entry without a ttl has 0, and so reads as expired.
    pub(crate) expires_at_ms: u64,
}

impl StoredEntry {
    /// Parses the text of an entry, or returns `None` if it is malformed. `now` is the server's time in ms.
    pub(crate) fn read(text: &[u8], now: u64) -> Option<Self> {
        let text = from_utf8(text).ok()?;

        let header = text.get(..HEADER_LEN)?;
        let value = text.get(HEADER_LEN..)?.strip_prefix('\n')?;

        let mut words = header.split(' ');
        let version = words.next()?;
        let expiry = words.next()?;
        let origin = words.next()?;
        let session = words.next()?;
        if [version, origin, session].iter().any(|word| word.len() != ID_LEN) || words.next().is_some() {
            return None;
        }

        let expires_at_ms: u64 = expiry.parse().ok()?;
        // Writers add one millisecond to the expiry, so that no ttl is shorter than requested. It is
        // subtracted here, but a live entry always reports at least 1 ms.
        let liveness = match expires_at_ms.saturating_sub(now) {
            0 => Liveness::Expired,
            remaining_ms => Liveness::Live(Duration::from_millis((remaining_ms - 1).max(1))),
        };
        let session = if session == NONE { None } else { Some(session.into()) };
        let entry = Entry { version: version.into(), value: value.into(), liveness, session };
        Some(Self { entry, origin: origin.to_owned(), expires_at_ms })
    }
}

/// Formats an entry, as the scripts do, but with [`NONE`] as its origin.
///
/// Only retried writes and listings use the origin. This text is either a notification, which neither of
/// them reads, or an entry migrated from the old key layout, which has no previous version.
pub(crate) fn encode(version: &str, expires_at_ms: u64, session: &str, value: &str) -> String {
    format!("{version} {expires_at_ms:013} {NONE} {session}\n{value}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_and_rejects_malformed_entries() {
        let text = encode("0123456789abcdef", 1_500, NONE, "{}\n");
        let StoredEntry { entry, origin, .. } = StoredEntry::read(text.as_bytes(), 1_000).unwrap();
        assert_eq!((&*entry.version, &*entry.value, &*origin), ("0123456789abcdef", "{}\n", NONE));
        assert_eq!((entry.liveness, entry.session), (Liveness::Live(Duration::from_millis(499)), None));
        assert_eq!(StoredEntry::read(text.as_bytes(), 1_500).unwrap().entry.liveness, Liveness::Expired);
        for malformed in
            ["", "me", &text[1..], &text[..64], &text.replace(' ', "-"), &text.replace("0000", "x 00")]
        {
            assert!(StoredEntry::read(malformed.as_bytes(), 0).is_none(), "{malformed:?}");
        }
        assert!(StoredEntry::read(&[0xff; 99], 0).is_none());
    }
}
