//! The console's key, which keeps the other users of a host out.
//!
//! The key is the first segment of each path. It is no cookie, because a browser sends the cookies of
//! `localhost` to all of its ports, where any user may listen. Pages link to each other by relative URLs, so
//! their text never contains the key.

use sha2::{Digest, Sha256};

/// The number of random bytes in a key.
const KEY_BYTES: usize = 16;

/// A secret that is new at each start. It has no `Debug`, so that it cannot reach a log.
pub(super) struct Key(String);

impl Key {
    pub(super) fn random() -> Result<Self, getrandom::Error> {
        let mut bytes = [0; KEY_BYTES];
        getrandom::fill(&mut bytes)?;
        Ok(Self(bytes.iter().map(|byte| format!("{byte:02x}")).collect()))
    }

    /// Returns the path of the overview.
    pub(super) fn home(&self) -> String {
        format!("/{}/", self.0)
    }

    /// Returns what follows the key in `path`, or `None` if its first segment is not the key.
    pub(super) fn strip_from<'a>(&self, path: &'a str) -> Option<&'a str> {
        let path = path.strip_prefix('/')?;
        let (given, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
        // Hashes are compared, so that the time of an answer does not tell how much of a guess was right.
        (Sha256::digest(given) == Sha256::digest(&self.0)).then_some(rest)
    }
}
