//! The error of all methods of a topic.

use crate::observe::resources::cause_of;
use leasehold_core::FencedError;
use std::{error::Error, fmt};

/// Why a call of a [`Topic`](super::Topic) has failed. Its message names the cause, and the remedy if there is one.
#[derive(Clone)]
pub struct TopicError {
    kind: TopicErrorKind,
    message: String,
    cause: Option<FencedError>,
}

/// What is known after a [`TopicError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TopicErrorKind {
    /// A name, a key, a value or a count is beyond [its limit](super#limits). Nothing was sent.
    Invalid,
    /// [`Topic::subscription`](super::Topic::subscription) has found no such consumer, or
    /// [`Topic::relay`](super::Topic::relay) no such relay.
    NotSubscribed,
    /// The time of [`Subscription::caught_up`](super::Subscription::caught_up) is over.
    TimedOut,
    /// The database has refused, and nothing was changed. [`source`](Error::source) leads to its client's error.
    Failed,
    /// The database has not answered. The call may have taken effect, or still may.
    Unknown,
}

impl TopicError {
    pub(crate) const fn new(kind: TopicErrorKind, message: String) -> Self {
        Self { kind, message, cause: None }
    }

    /// `action` is what could not be done to the topic, such as `append to`.
    pub(super) fn of_database(action: &str, topic: &str, error: FencedError) -> Self {
        let cause = cause_of(&error);
        if error.is_unknown() {
            let message =
                format!("the attempt to {action} the topic {topic} has an unknown outcome: {cause}");
            return Self::new(TopicErrorKind::Unknown, message);
        }
        let message = format!("cannot {action} the topic {topic}: {cause}");
        Self { kind: TopicErrorKind::Failed, message, cause: Some(error) }
    }

    /// Returns what is known.
    #[must_use]
    pub const fn kind(&self) -> TopicErrorKind {
        self.kind
    }

    /// Returns whether the call may have taken effect. Only [`send`](super::Topic::send) can then do harm if you
    /// repeat it, because it may append the record twice.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        matches!(self.kind, TopicErrorKind::Unknown)
    }
}

impl fmt::Display for TopicError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

leasehold_core::debug_as_message!(TopicError);

impl Error for TopicError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.cause.as_ref()?.source()
    }
}
