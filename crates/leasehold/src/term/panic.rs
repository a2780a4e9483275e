//! Describes a panic of the user's code.

use std::{any::Any, sync::Arc};

/// The message of a panic, if it is a string.
#[must_use]
pub fn panic_text(whose: &str, panic: &(dyn Any + Send)) -> Arc<str> {
    format!("{whose} panicked: {}", panic_message(panic)).into()
}

pub(super) fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let words =
        panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    words.unwrap_or("without a message")
}
