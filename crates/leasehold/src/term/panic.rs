//! Describes a panic of the user's code.

use std::{any::Any, sync::Arc};

/// The message of a panic, if it is a string.
#[must_use]
pub fn panic_text(whose: &str, panic: &(dyn Any + Send)) -> Arc<str> {
    let words =
        panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    format!("{whose} panicked: {}", words.unwrap_or("without a message")).into()
}
