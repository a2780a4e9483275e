//! The stored form of a lease: JSON, so that operators can read it with the store's own tools.

use super::Lease;
use crate::format::Format;
use std::sync::Arc;

impl Lease {
    /// The value of its entry.
    #[must_use]
    pub fn to_text(&self) -> Arc<str> {
        self.format.write(self).into()
    }

    /// Parses the value of an entry. Fields of later versions are kept for [`to_text`](Self::to_text).
    ///
    /// # Errors
    /// What is wrong with it, in a few words.
    pub fn from_text(text: &str) -> Result<Self, String> {
        let (lease, format) = Format::read::<Self>(text)?;
        Self { format, ..lease }.validate()
    }

    /// Like [`from_text`](Self::from_text), for a lease that is only shown.
    pub(crate) fn read_only(text: &str) -> Result<Self, String> {
        Format::read_only::<Self>(text)?.validate()
    }

    fn validate(self) -> Result<Self, String> {
        if self.fence.is_some() { Ok(self) } else { Err("it has no fence token".to_owned()) }
    }
}
