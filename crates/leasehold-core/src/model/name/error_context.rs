//! Details of a hold's error that travel in its [`LeaseName`]: whether the work never began, and which
//! callers blocked it. A *hold* runs one job under a lease.
//!
//! These details belong in `HoldError::Stopped` and `HoldError::NotAcquired`, but adding them there would be
//! a breaking change. Programs match `Stopped { name }`, so the variant cannot get another field. They also
//! expect it for a caller that was still waiting, so that case cannot get a new variant.

use super::LeaseName;
use std::{
    cmp::Ordering,
    hash::{Hash, Hasher},
    sync::Arc,
};

/// The error details that are attached to a name. They are not compared, hashed, shown or stored.
#[derive(Clone, Default)]
pub(super) enum ErrorContext {
    /// There is no error, or the work had begun.
    #[default]
    Empty,
    /// The work never began.
    NeverBegan {
        /// Describes the callers that blocked the work, or is empty. The box keeps the pointer thin, and so
        /// each name small.
        blockers: Arc<Box<str>>,
    },
}

#[doc(hidden)]
impl LeaseName {
    /// Records whether the work of the failed hold never began. Clears any recorded blockers.
    #[must_use]
    pub fn with_unbegun(self, is_unbegun: bool) -> Self {
        let Self(text, _) = self;
        let context = if is_unbegun {
            ErrorContext::NeverBegan { blockers: Arc::default() }
        } else {
            ErrorContext::Empty
        };
        Self(text, context)
    }

    /// Records that the work never began, and which callers blocked it.
    #[must_use]
    pub fn with_blockers(self, blockers: Box<str>) -> Self {
        let Self(text, _) = self;
        Self(text, ErrorContext::NeverBegan { blockers: Arc::new(blockers) })
    }

    /// Returns the callers that blocked the hold, as a clause for an error message.
    #[must_use]
    pub fn blockers(&self) -> Option<&str> {
        let Self(_, ErrorContext::NeverBegan { blockers }) = self else { return None };
        let text: &str = blockers;
        if text.is_empty() { None } else { Some(text) }
    }

    /// Returns whether the error with this name is about work that never began.
    #[must_use]
    pub const fn is_unbegun(&self) -> bool {
        matches!(self, Self(_, ErrorContext::NeverBegan { .. }))
    }
}

// All contexts are equal, so that the derived traits of `LeaseName` depend only on its text.
impl PartialEq for ErrorContext {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for ErrorContext {}

impl PartialOrd for ErrorContext {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ErrorContext {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

impl Hash for ErrorContext {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
