//! Why a driver's request failed, and what is known of its outcome.

use super::link::slow_lookup;
use crate::{LeaseName, StoreError, StoreErrorKind, Verb, error::chain};
use std::{error::Error, sync::Arc};

/// A failure of a driver. [`into_store_error`](Self::into_store_error) adds the operation and the lease.
#[derive(Debug, Clone)]
pub struct DriverError {
    kind: StoreErrorKind,
    is_unknown: bool,
    source: Option<Arc<dyn Error + Send + Sync>>,
}

impl DriverError {
    /// Creates the error of a request that certainly changed nothing.
    #[must_use]
    pub const fn refused(kind: StoreErrorKind) -> Self {
        Self { kind, is_unknown: false, source: None }
    }

    /// Creates the error of a request that may or may not have taken effect.
    #[must_use]
    pub const fn unknown(kind: StoreErrorKind) -> Self {
        Self { kind, is_unknown: true, source: None }
    }

    /// Creates the error for an unreadable entry. `key` should let an operator find the entry with the
    /// store's own tools.
    ///
    /// The kind is normally [`StoreErrorKind::Corrupt`]. It is [`StoreErrorKind::NewerFormat`] if `problem`
    /// is the message that this crate's parsers return for a newer format.
    #[must_use]
    pub fn corrupt(key: impl Into<Arc<str>>, problem: impl Into<Arc<str>>) -> Self {
        let key = key.into();
        let problem = problem.into();
        Self::refused(
            crate::format::newer(&key, &problem).unwrap_or(StoreErrorKind::Corrupt { key, problem }),
        )
    }

    /// Returns whether an entry is damaged or of a newer format. Reading it again does not help, and other
    /// entries are not affected.
    #[must_use]
    pub const fn is_unreadable(&self) -> bool {
        matches!(self.kind, StoreErrorKind::Corrupt { .. } | StoreErrorKind::NewerFormat { .. })
    }

    /// Sets the cause: an error, or plain text. Its text must not contain a secret.
    #[must_use]
    pub fn because(mut self, source: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        self.source = Some(source.into().into());
        self
    }

    /// Returns why the request failed.
    #[must_use]
    pub const fn kind(&self) -> &StoreErrorKind {
        &self.kind
    }

    /// Returns whether the request may have taken effect.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        self.is_unknown
    }

    /// Sets whether the request may have taken effect. Pass `false` for a read, and `true` if an earlier,
    /// unanswered attempt may have succeeded.
    #[must_use]
    pub const fn with_unknown(mut self, is_unknown: bool) -> Self {
        self.is_unknown = is_unknown;
        self
    }

    /// Converts this into the error that the store returns to its callers. `verb` is the operation that
    /// failed, `store` the store's address, and `lease` the affected lease, if any.
    ///
    /// The outcome stays unknown only if the operation writes. If a DNS lookup for the store is stuck, it
    /// replaces the cause of a timeout or connection error.
    #[must_use]
    pub fn into_store_error(mut self, verb: Verb, store: &str, lease: Option<&LeaseName>) -> StoreError {
        // With a stuck lookup, the driver sees only that connecting took too long, and would blame the
        // server.
        if matches!(self.kind, StoreErrorKind::TimedOut(_) | StoreErrorKind::Unreachable)
            && let Some(lookup) = slow_lookup(store)
        {
            self = self.because(lookup);
        }

        let mut error =
            StoreError::new(self.kind, verb, store).with_unknown(self.is_unknown && verb.writes());
        if let Some(source) = self.source {
            error = error.because(source);
        }
        match lease {
            Some(lease) => error.on(lease),
            None => error,
        }
    }
}

/// Equivalent to [`DriverError::refused`]: the request certainly changed nothing.
impl From<StoreErrorKind> for DriverError {
    fn from(kind: StoreErrorKind) -> Self {
        Self::refused(kind)
    }
}

/// Returns the message of an error's innermost cause. Client libraries often wrap it in several less
/// informative layers.
#[must_use]
pub fn root_cause(error: &(dyn Error + 'static)) -> String {
    chain(error).last().unwrap_or(error).to_string()
}

#[test]
fn conversion_preserves_unknown_outcome_only_for_writes() {
    let is_unknown = |error: DriverError, verb| error.into_store_error(verb, "store", None).is_unknown();
    assert!(is_unknown(DriverError::unknown(StoreErrorKind::Full), Verb::Send));
    assert!(!is_unknown(DriverError::refused(StoreErrorKind::Unreachable), Verb::Send));
    assert!(!is_unknown(DriverError::unknown(StoreErrorKind::Unreachable), Verb::List));
}
