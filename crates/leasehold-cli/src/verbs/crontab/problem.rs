//! Warnings and errors found while parsing a crontab.

use leasehold_core::internal::name::masked;
use std::sync::Arc;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Severity {
    /// The crontab is still loaded.
    Warning,
    /// The crontab is refused.
    Error,
}

/// A warning or an error about one line.
pub(super) struct Problem {
    pub(super) severity: Severity,
    pub(super) file: Arc<str>,
    /// The line number, starting at 1.
    pub(super) line: usize,
    pub(super) text: String,
}

impl Problem {
    /// Creates a problem, with any passwords in `text` masked. `file` is empty until the file's reader sets
    /// it.
    pub(super) fn new(severity: Severity, line: usize, text: impl ToString) -> Self {
        Self { severity, file: Arc::default(), line, text: masked(&text.to_string()).into() }
    }
}
