//! Identifies a handoff.

use crate::model::nonce;
use std::fmt;

/// A random 128-bit number that distinguishes one handoff from every other. It is not a secret: messages,
/// events and spans contain it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct HandoffId(u128);

impl HandoffId {
    /// Creates a fresh id from the operating system's random number generator.
    ///
    /// # Panics
    /// If that generator fails, which no supported system does after boot.
    #[must_use]
    pub fn random() -> Self {
        Self(nonce::random())
    }

    /// Creates an id from its number.
    #[must_use]
    pub const fn from_u128(number: u128) -> Self {
        Self(number)
    }

    /// Derives the id of a proposal to a candidate that has already had `prior_proposals` in this handoff.
    /// A candidate ignores an id that it has declined, so each proposal needs a new one.
    pub(crate) const fn of_repetition(self, prior_proposals: usize) -> Self {
        Self(self.0.wrapping_add(prior_proposals as u128))
    }

    /// Parses the 32 lower-case hex digits that `Display` writes; `None` for anything else.
    #[must_use]
    pub fn from_hex(text: &str) -> Option<Self> {
        nonce::from_hex(text).map(Self)
    }
}

/// Writes all 32 lower-case hex digits.
impl fmt::Display for HandoffId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(nonce::hex(self.0, &mut [0; 32]))
    }
}

impl fmt::Debug for HandoffId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
