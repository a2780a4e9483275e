//! Reads environment variables. A value from an env file has not passed through a shell, and may still have
//! quotes or a line ending.

use super::text::unquote;
use std::env;

/// Reads an environment variable, and strips surrounding whitespace and one pair of quotes. Returns `None` if
/// it is unset, empty or not UTF-8.
#[must_use]
pub fn variable(name: &str) -> Option<String> {
    let value = env::var(name).ok()?;
    non_empty(unquote(&value))
}

/// Reads an environment variable that contains a password. Unlike [`variable`], this removes only a line
/// ending, because spaces and quotes may be part of the password. Returns `None` if it is unset, empty or not
/// UTF-8.
#[must_use]
pub fn secret_variable(name: &str) -> Option<String> {
    let value = env::var(name).ok()?;
    non_empty(value.trim_end_matches(['\r', '\n']))
}

fn non_empty(value: &str) -> Option<String> {
    if value.is_empty() { None } else { Some(value.to_owned()) }
}
