//! Helpers for drivers that parse a store's address: hosts, parameters, durations and secrets.
//!
//! Errors from this module omit every part of an address that may be a password.

mod dialect;
mod environment;
mod file;
mod host;
mod login;
mod parameters;
mod secret;
mod text;
mod tls;

pub use dialect::normalize;
pub use environment::{secret_variable, variable};
pub use file::{MAX_FILE_BYTES, read_file};
pub use host::Host;
pub use login::Login;
pub use parameters::Parameters;
pub use secret::Secret;
pub use text::{MAX_ADDRESS_BYTES, check_literal, clean, warn_changed, warn_once};
pub use tls::Tls;

use crate::StoreErrorKind;
use percent_encoding::percent_decode_str;
use std::{sync::Arc, time::Duration};

/// The upper limit for a store's connect and response timeouts.
pub const MAX_PATIENCE: Duration = Duration::from_secs(60);
/// The longest part of an address that an error quotes, in bytes.
const MAX_QUOTED_BYTES: usize = 64;

/// Checks that a timeout is between 1 ms and [`MAX_PATIENCE`]. `parameter` names the setting in the error.
///
/// # Errors
/// [`StoreErrorKind::Config`] if the value is out of range.
pub fn checked_timeout(parameter: &str, value: Duration) -> Result<Duration, StoreErrorKind> {
    if (Duration::from_millis(1)..=MAX_PATIENCE).contains(&value) {
        return Ok(value);
    }
    refuse(format!("{parameter}={value:?} is out of range: 1ms to {MAX_PATIENCE:?}"))
}

/// Parses a duration such as `500ms` or `2s`. `parameter` names the setting in the error.
///
/// # Errors
/// [`StoreErrorKind::Config`] for anything else.
pub fn duration(parameter: &str, text: &str) -> Result<Duration, StoreErrorKind> {
    let safe_text = if is_safe_to_quote(text) { text } else { "…" };
    humantime::parse_duration(text)
        .or_else(|_| refuse(format!("{parameter}={safe_text} is not a duration; write 500ms or 2s")))
}

/// Returns whether `text` is a short, plain word, which an error may quote. Other text may contain a
/// password.
fn is_safe_to_quote(text: &str) -> bool {
    text.len() <= MAX_QUOTED_BYTES
        && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.'))
}

/// Undoes the percent-encoding of a part of an address.
///
/// # Errors
/// [`StoreErrorKind::Config`] if the result is not UTF-8.
pub fn decode(text: &str) -> Result<String, StoreErrorKind> {
    match percent_decode_str(text).decode_utf8() {
        Ok(text) => Ok(text.into_owned()),
        Err(_) => refuse("an address must be UTF-8 after percent-decoding"),
    }
}

/// Returns a configuration error. `problem` should say why the setting is invalid, and what to write instead.
///
/// # Errors
/// [`StoreErrorKind::Config`], always.
pub fn refuse<T>(problem: impl Into<Arc<str>>) -> Result<T, StoreErrorKind> {
    Err(StoreErrorKind::Config(problem.into()))
}
