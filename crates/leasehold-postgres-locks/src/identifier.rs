//! Quoted names of tables and columns, from a program's configuration.

use std::fmt;

/// PostgreSQL silently truncates longer names.
const MAX_BYTES: usize = 63;

/// The name of a table or a column: an ASCII letter or `_`, then letters, digits and `_`; at most 63 bytes.
///
/// It is quoted in statements, so case matters. PostgreSQL folds unquoted names to lower case: for a table
/// created by `CREATE TABLE Jobs`, use `jobs`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Identifier(String);

/// The name of a table, with or without its schema: `jobs` or `billing.jobs`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TableName {
    schema: Option<Identifier>,
    table: Identifier,
}

/// Why a name was refused. Nothing was sent to the server.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{}` is not a supported name of a table or column: use a letter or `_`, then letters, digits and `_`, \
     all ASCII, and at most 63 bytes",
    .0.escape_default()
)]
pub struct IdentifierError(
    /// The refused name.
    pub String,
);

impl Identifier {
    /// Checks a name.
    ///
    /// # Errors
    /// [`IdentifierError`] says what is allowed.
    pub fn new(name: &str) -> Result<Self, IdentifierError> {
        let has_valid_start = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
        let has_valid_chars = name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
        if has_valid_start && has_valid_chars && name.len() <= MAX_BYTES {
            Ok(Self(name.to_owned()))
        } else {
            Err(IdentifierError(name.to_owned()))
        }
    }

    /// Returns the name, unquoted.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TableName {
    /// Parses a name of the form `table` or `schema.table`.
    ///
    /// # Errors
    /// [`IdentifierError`] says what each part may contain.
    pub fn new(name: &str) -> Result<Self, IdentifierError> {
        Ok(match name.split_once('.') {
            Some((schema, table)) => {
                Self { schema: Some(Identifier::new(schema)?), table: Identifier::new(table)? }
            }
            None => Self { schema: None, table: Identifier::new(name)? },
        })
    }
}

/// Writes the quoted name, for use in a statement.
impl fmt::Display for Identifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0)
    }
}

/// Writes the quoted name, for use in a statement.
impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.schema {
            Some(schema) => write!(f, "{schema}.{}", self.table),
            None => self.table.fmt(f),
        }
    }
}

macro_rules! impl_try_from_str {
    ($($name:ident),*) => {$(
        impl TryFrom<&str> for $name {
            type Error = IdentifierError;
            fn try_from(name: &str) -> Result<Self, IdentifierError> {
                Self::new(name)
            }
        }
    )*};
}
impl_try_from_str!(Identifier, TableName);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_valid_names_and_rejects_invalid_ones() {
        assert_eq!(Identifier::new("Jobs_2").unwrap().to_string(), "\"Jobs_2\"");
        assert_eq!(TableName::new("billing.jobs").unwrap().to_string(), "\"billing\".\"jobs\"");
        let long = "a".repeat(64);
        for bad in ["", "2jobs", "jobs; DROP TABLE x", "a\"b", "é", "a b", "a\0", &long, "a.b"] {
            let error = Identifier::new(bad).unwrap_err();
            assert!(error.to_string().contains("letters, digits"), "{error}");
        }
        for bad in ["a.b.c", ".b", "a.", "a.b;c"] {
            assert!(TableName::new(bad).is_err(), "{bad}");
        }
    }
}
