//! What the addresses of stores have in common, for drivers that read one: hosts, durations, and secrets that nothing shows.
//!
//! Nothing here quotes a part of an address that may be a password.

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

/// The longest time to connect to a store, or to wait for its answer.
pub const MAX_PATIENCE: Duration = Duration::from_secs(60);

/// A time to connect or to wait for an answer: 1 ms to [`MAX_PATIENCE`].
///
/// # Errors
/// [`StoreErrorKind::Config`] out of that range.
pub fn checked_timeout(parameter: &str, value: Duration) -> Result<Duration, StoreErrorKind> {
    if (Duration::from_millis(1)..=MAX_PATIENCE).contains(&value) {
        return Ok(value);
    }
    refuse(format!("{parameter}={value:?} is out of range: 1ms to {MAX_PATIENCE:?}"))
}

/// A duration as people write it: `500ms`, `2s`.
///
/// # Errors
/// [`StoreErrorKind::Config`] for anything else.
pub fn duration(parameter: &str, text: &str) -> Result<Duration, StoreErrorKind> {
    let shown = if is_word(text) { text } else { "…" };
    humantime::parse_duration(text)
        .or_else(|_| refuse(format!("{parameter}={shown} is not a duration; write 500ms or 2s")))
}

/// Whether an error may quote this part of an address. Anything else may have swallowed a password.
fn is_word(text: &str) -> bool {
    text.len() <= 64 && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.'))
}

/// Undoes the percent-encoding of a part of an address.
///
/// # Errors
/// [`StoreErrorKind::Config`] if that is not UTF-8.
pub fn decode(text: &str) -> Result<String, StoreErrorKind> {
    match percent_decode_str(text).decode_utf8() {
        Ok(text) => Ok(text.into_owned()),
        Err(_) => refuse("an address must be UTF-8 after percent-decoding"),
    }
}

/// Refuses a setting, with the reason and what to write instead.
///
/// # Errors
/// [`StoreErrorKind::Config`], always.
pub fn refuse<T>(problem: impl Into<Arc<str>>) -> Result<T, StoreErrorKind> {
    Err(StoreErrorKind::Config(problem.into()))
}
