//! The error of all operations.

use crate::{
    feeds::topic::{TopicError, TopicErrorKind},
    observe::resources::cause_of,
};
use leasehold_core::{FencedError, internal::feed::offsets::HiddenRows};
use std::{error::Error, fmt};

/// Why an operation of [`Feeds`](super::Feeds) has failed. Its message names the cause, and the remedy if there is one.
///
/// It can quote the error of a stall, so escape it for a terminal or a page.
#[derive(Clone)]
pub struct AdminError {
    kind: AdminErrorKind,
    message: String,
    has_hidden_rows: bool,
}

/// What is known after an [`AdminError`]. Only after `Unknown` may anything have changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum AdminErrorKind {
    /// An argument is wrong, or does not say which consumer or partition is meant.
    Invalid,
    /// There is no such consumer or partition.
    NotFound,
    /// The consumer or its source cannot do that now.
    Refused,
    /// A wait has ended because a shard is stalled.
    Stalled,
    /// A wait has used up its time.
    TimedOut,
    /// The database has refused.
    Failed,
    /// The database has not answered. The change may have taken effect, or still may.
    Unknown,
}

impl AdminError {
    pub(super) fn new(kind: AdminErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), has_hidden_rows: false }
    }

    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::new(AdminErrorKind::Invalid, message)
    }

    pub(super) fn refused(message: impl Into<String>) -> Self {
        Self::new(AdminErrorKind::Refused, message)
    }

    pub(super) fn of_read(error: FencedError) -> Self {
        let kind = if error.is_unknown() { AdminErrorKind::Unknown } else { AdminErrorKind::Failed };
        Self {
            has_hidden_rows: matches!(&error, FencedError::Failed(cause) if cause.is::<HiddenRows>()),
            ..Self::new(kind, format!("cannot read the state of the consumers: {}", cause_of(&error)))
        }
    }

    pub(super) fn of_write(error: FencedError) -> Self {
        let cause = cause_of(&error);
        if error.is_unknown() {
            return Self::new(AdminErrorKind::Unknown, format!("the change has an unknown outcome: {cause}"));
        }
        Self::new(AdminErrorKind::Failed, format!("nothing was changed: {cause}"))
    }

    /// Returns what is known.
    #[must_use]
    pub const fn kind(&self) -> AdminErrorKind {
        self.kind
    }

    /// Returns whether row security is the cause, so that the role has the right to read.
    #[doc(hidden)]
    #[must_use]
    pub const fn has_hidden_rows(&self) -> bool {
        self.has_hidden_rows
    }

    /// Returns whether the change may have taken effect. Only a [rewind](super::ConsumerAdmin::rewind) of a consumer
    /// that is not paused can then do harm if you repeat it, because it may apply records once more.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        matches!(self.kind, AdminErrorKind::Unknown)
    }
}

impl From<TopicError> for AdminError {
    fn from(error: TopicError) -> Self {
        let kind = match error.kind() {
            TopicErrorKind::Invalid => AdminErrorKind::Invalid,
            TopicErrorKind::NotSubscribed => AdminErrorKind::NotFound,
            TopicErrorKind::TimedOut => AdminErrorKind::TimedOut,
            TopicErrorKind::Failed => AdminErrorKind::Failed,
            TopicErrorKind::Unknown => AdminErrorKind::Unknown,
        };
        Self::new(kind, error.to_string())
    }
}

impl fmt::Display for AdminError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

leasehold_core::debug_as_message!(AdminError);

impl Error for AdminError {}
