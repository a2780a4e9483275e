//! The name of a store's schema.

use leasehold_core::{StoreErrorKind, driver::address::refuse};
use std::{fmt, sync::Arc};

/// The schema of a store whose address names none.
pub(super) const DEFAULT: &str = "leasehold";

/// The maximum length of a name, in bytes. Channel names contain the schema's name, and PostgreSQL truncates
/// them at 63 bytes.
const MAX_BYTES: usize = 48;

/// The validated name of a PostgreSQL schema.
///
/// The name is inserted into the text of SQL statements, so it must:
///
/// - consist of 1 to 48 lower-case ASCII letters, digits and underscores;
/// - not start with a digit;
/// - neither start with `pg_` nor be `information_schema`, which PostgreSQL reserves.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Schema(Arc<str>);

impl Schema {
    /// Validates a schema name.
    ///
    /// ```
    /// use leasehold_postgres::Schema;
    ///
    /// assert_eq!(Schema::new("jobs").unwrap().as_str(), "jobs");
    /// assert!(Schema::new("pg_jobs").is_err());
    /// ```
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] if the name is invalid.
    pub fn new(name: &str) -> Result<Self, StoreErrorKind> {
        let is_start_char = |c: char| c.is_ascii_lowercase() || c == '_';
        let is_valid = name.starts_with(is_start_char)
            && name.len() <= MAX_BYTES
            && name.chars().all(|c| is_start_char(c) || c.is_ascii_digit())
            && !name.starts_with("pg_")
            && name != "information_schema";
        if is_valid {
            return Ok(Self(name.into()));
        }
        refuse(format!(
            "invalid schema {name:?}: use 1 to {MAX_BYTES} lower-case letters, digits and underscores, and \
             do not begin with a digit or pg_"
        ))
    }

    /// Returns the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the name as a quoted SQL identifier.
    pub(crate) fn quoted(&self) -> String {
        format!("\"{}\"", self.0)
    }
}

impl Default for Schema {
    fn default() -> Self {
        Self(DEFAULT.into())
    }
}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Schema({})", self.0)
    }
}

impl fmt::Display for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_identifiers_name_a_schema() {
        for good in ["leasehold", "_x", "a1_b2", &"a".repeat(48)] {
            assert_eq!(Schema::new(good).unwrap().as_str(), good);
        }
        for bad in [
            "",
            "1a",
            "A",
            "a-b",
            "a b",
            "a\"b",
            "a;drop",
            "ä",
            "a.b",
            "pg_x",
            "information_schema",
            &"a".repeat(49),
        ] {
            assert!(Schema::new(bad).is_err(), "{bad}");
        }
    }
}
