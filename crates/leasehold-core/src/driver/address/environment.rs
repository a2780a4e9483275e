//! Variables as they arrive from an env file, where no shell has read them.

use super::text::unquote;
use std::env;

/// A variable without the white space and the pair of quotes around it. `None` if it is unset, empty or not UTF-8.
#[must_use]
pub fn variable(name: &str) -> Option<String> {
    Some(unquote(&env::var(name).ok()?).to_owned()).filter(|value| !value.is_empty())
}

/// As [`variable`], for a password, in which blanks and quotes are meant: only a line end is removed.
#[must_use]
pub fn secret_variable(name: &str) -> Option<String> {
    Some(env::var(name).ok()?.trim_end_matches(['\r', '\n']).to_owned()).filter(|value| !value.is_empty())
}
