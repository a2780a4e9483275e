//! [`StoreError`], the error of every store operation, and helpers that format chains of errors.

use crate::LeaseName;
use std::{error::Error, fmt, sync::Arc, time::Duration};

/// An error of a store: the operation, the store, the lease, the reason, and whether to try again.
///
/// [`is_unknown`](Self::is_unknown) says whether the operation may have taken effect all the same.
#[derive(Clone, thiserror::Error)]
pub struct StoreError(Box<Details>);

/// The fields of a [`StoreError`]. They are boxed, because each message and future that may carry an error
/// would otherwise have room for them.
#[derive(Clone)]
struct Details {
    kind: StoreErrorKind,
    verb: Verb,
    store: Arc<str>,
    lease: Option<LeaseName>,
    is_unknown: bool,
    // Included in `Display`, so it is not a `source()`: printing the error chain would repeat it.
    cause: Option<Arc<dyn Error + Send + Sync>>,
}

crate::debug_as_message!(StoreError);

/// Why a store failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreErrorKind {
    /// There is no connection, or it broke. The cause says why, and what to do.
    #[error("the store cannot be reached")]
    Unreachable,
    /// The store did not answer in time.
    #[error("the store did not answer within {0:?}; check its load, and the network to it")]
    TimedOut(Duration),
    /// Another process kept the store locked for longer than the store's lock timeout.
    #[error("another process kept the store locked for {0:?}")]
    Locked(Duration),
    /// The store accepts no writes.
    #[error("the store is read-only; make it writable, or use another one")]
    ReadOnly,
    /// The store is out of space.
    #[error("the store is full; free some space")]
    Full,
    /// The server's certificate is not accepted; the text says why, and what to do.
    #[error("the server's certificate is not accepted: {0}")]
    Untrusted(Arc<str>),
    /// The store denied access.
    #[error("the store denied access; check the credentials and permissions")]
    Denied,
    /// A value in the store is damaged, or was not written by leasehold. It was not changed.
    #[error(
        "the value at {key} is damaged, or was not written by leasehold ({problem}); it was not changed: \
         inspect it, then remove or repair it"
    )]
    Corrupt {
        /// Which key, row or file.
        key: Arc<str>,
        /// What is wrong with the value.
        problem: Arc<str>,
    },
    /// The store belongs to another program.
    #[error("this is not a leasehold store ({found}); it was not changed: use another address")]
    Foreign {
        /// What the store seems to be.
        found: Arc<str>,
    },
    /// The store has no schema (*layout*), or that of an earlier version of leasehold. The text says what to
    /// do.
    #[error("{0}")]
    NotLaidOut(Arc<str>),
    /// The schema of the store belongs to a newer version of leasehold.
    #[error(
        "the store has layout version {found}, but this program supports only versions up to {known}: \
         upgrade this program"
    )]
    NewerSchema {
        /// The version of the store's schema.
        found: i64,
        /// The newest version that this library supports.
        known: i64,
    },
    /// There is no fencing token above the highest one that was seen.
    #[error("the fence counter is exhausted or damaged: there is no token above {0}")]
    FenceExhausted(crate::Fence),
    /// The store has not issued this fencing token for this lease.
    #[error(
        "fence {fence} was never issued for this lease (this store issued {}); resource {resource} was not \
         changed: check which lease and which store the token is from",
        highest.map_or_else(|| "none".to_owned(), |highest| format!("{highest} at most"))
    )]
    NeverIssued {
        /// The fencing token that was presented.
        fence: crate::Fence,
        /// The highest fencing token that the store has issued.
        highest: Option<crate::Fence>,
        /// The resource that the fencing token was presented to.
        resource: crate::ResourceName,
    },
    /// The attempt id of an acquire request belongs to a term that has ended: the request was delayed, or was
    /// sent twice. It is never granted again. A new acquisition needs a new attempt id.
    #[error("the term of this attempt has already ended; ask again with a new attempt id")]
    SpentAttempt,
    /// The store did not extend the claim, because it cannot find the session of this process. The claim is
    /// tied to that session so that a crash ends it. The store client reopens the session automatically.
    #[error(
        "the store has lost the session of this process; the session is being reopened. If this lasts, run \
         `leasehold doctor`"
    )]
    SessionMissing,
    /// The store accepts no writes until its operator repairs it. The text gives the reason.
    #[error("the store accepts no writes ({0}): repair it, or use another store")]
    NotWriting(Arc<str>),
    /// The clock of this host is ahead of the store's. The slots of a schedule would run too early, so none
    /// was claimed.
    #[error("the clock of this host is {0:?} ahead of the store's, and no slot was claimed: set the clock")]
    ClockAhead(Duration),
    /// The store has restarted, and may have lost leases that are still held. It grants this lease again after
    /// about this time.
    #[error(
        "the store has restarted and may have lost leases that are still held, so it grants this one only in \
         {0:?}; `leasehold doctor` names the settings that avoid this wait"
    )]
    Restarted(Duration),
    /// The configuration cannot work.
    #[error("{0}")]
    Config(Arc<str>),
    /// The store was closed by this process.
    #[error("the store was closed by this process")]
    Closed,
    /// Any other error. The cause says what happened.
    #[error("the store failed")]
    Other,
    /// A newer version of leasehold wrote a record in a format that this version must not use. Other records
    /// are not affected.
    #[error(
        "{key} has format {found}, of a later version of leasehold, and was not changed: upgrade this \
         program, which reads formats up to {known}"
    )]
    #[non_exhaustive]
    NewerFormat {
        /// Which key, row or file.
        key: Arc<str>,
        /// The format of the record.
        found: u64,
        /// The newest format that this library supports.
        known: u64,
    },
}

impl StoreErrorKind {
    /// Returns the kind's short name, without details, as used in metric labels.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::TimedOut(_) => "timed-out",
            Self::Locked(_) => "locked",
            Self::ReadOnly => "read-only",
            Self::Full => "full",
            Self::Untrusted(_) => "untrusted",
            Self::Denied => "denied",
            Self::Corrupt { .. } => "corrupt",
            Self::Foreign { .. } => "foreign",
            Self::NotLaidOut(_) => "not-laid-out",
            Self::NewerSchema { .. } => "newer-schema",
            Self::NewerFormat { .. } => "newer-format",
            Self::FenceExhausted(_) => "fence-exhausted",
            Self::NeverIssued { .. } => "never-issued",
            Self::SpentAttempt => "spent-attempt",
            Self::SessionMissing => "session-missing",
            Self::NotWriting(_) => "not-writing",
            Self::ClockAhead(_) => "clock-ahead",
            Self::Restarted(_) => "restarted",
            Self::Config(_) => "config",
            Self::Closed => "closed",
            Self::Other => "other",
        }
    }
}

/// The operation that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the variants are the verbs of the store contract")]
pub enum Verb {
    Connect,
    Acquire,
    Renew,
    Release,
    ForceRelease,
    Inspect,
    List,
    Watch,
    Announce,
    Withdraw,
    Candidates,
    Send,
    Inbox,
    CheckFence,
    ReadSchedule,
    WriteSchedule,
    Diagnose,
    Prune,
}

impl Verb {
    /// Returns whether the operation writes to the store.
    pub(crate) const fn writes(self) -> bool {
        use Verb::{Candidates, Connect, Diagnose, Inbox, Inspect, List, ReadSchedule, Watch};
        !matches!(self, Connect | Inspect | List | Watch | Candidates | Inbox | ReadSchedule | Diagnose)
    }

    /// Returns the operation's name, as in `acquire` or `check-fence`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Connect => "connect",
            Self::Acquire => "acquire",
            Self::Renew => "renew",
            Self::Release => "release",
            Self::ForceRelease => "force-release",
            Self::Inspect => "inspect",
            Self::List => "list",
            Self::Watch => "watch",
            Self::Announce => "announce",
            Self::Withdraw => "withdraw",
            Self::Candidates => "candidates",
            Self::Send => "send",
            Self::Inbox => "inbox",
            Self::CheckFence => "check-fence",
            Self::ReadSchedule => "read-schedule",
            Self::WriteSchedule => "write-schedule",
            Self::Diagnose => "diagnose",
            Self::Prune => "prune",
        }
    }
}

/// Whether trying again can help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// Retry soon. Such errors are often transient.
    Soon,
    /// Retry after an operator has repaired the store: freed space, granted permissions, or repaired a value.
    /// Occasional retries do no harm.
    AfterRepair,
    /// A retry cannot succeed with this program and configuration.
    Never,
}

/// Causes are not compared, because most errors do not implement `PartialEq`. [`StoreError::is_unknown`] is
/// ignored too.
impl PartialEq for StoreError {
    fn eq(&self, other: &Self) -> bool {
        (&self.0.kind, self.0.verb, &self.0.store, &self.0.lease)
            == (&other.0.kind, other.0.verb, &other.0.store, &other.0.lease)
    }
}

impl StoreError {
    /// Creates the error for a failure of `verb` on `store`, whose address must not contain a secret.
    ///
    /// If `verb` is a write and `kind` is `Unreachable`, `TimedOut` or `Other`, the error reports that the
    /// write may have taken effect. Use [`with_unknown`](Self::with_unknown) to override this.
    #[must_use]
    pub fn new(kind: StoreErrorKind, verb: Verb, store: impl Into<Arc<str>>) -> Self {
        use StoreErrorKind::{Other, TimedOut, Unreachable};
        let is_unknown = verb.writes() && matches!(kind, Unreachable | TimedOut(_) | Other);
        Self(Box::new(Details { kind, verb, store: store.into(), lease: None, is_unknown, cause: None }))
    }

    /// Sets whether the operation may have taken effect.
    #[must_use]
    pub const fn with_unknown(mut self, is_unknown: bool) -> Self {
        self.0.is_unknown = is_unknown;
        self
    }

    /// Returns whether the operation may have taken effect, or still may. If not, it certainly changed
    /// nothing. For a read, this is `false` unless [`with_unknown`](Self::with_unknown) has set it.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        self.0.is_unknown
    }

    /// Sets the lease that the operation concerned.
    #[must_use]
    pub fn on(mut self, lease: &LeaseName) -> Self {
        self.0.lease = Some(lease.clone());
        self
    }

    /// Attaches the cause. Its text must not contain a secret.
    #[must_use]
    pub fn because(mut self, cause: impl Error + Send + Sync + 'static) -> Self {
        self.0.cause = Some(Arc::new(cause));
        self
    }

    /// Returns the error of the store's client, if there is one. `Display` already includes its text.
    #[must_use]
    pub fn cause(&self) -> Option<&(dyn Error + Send + Sync + 'static)> {
        self.0.cause.as_deref()
    }

    /// Returns why the operation failed.
    #[must_use]
    pub const fn kind(&self) -> &StoreErrorKind {
        &self.0.kind
    }

    /// Returns the operation that failed.
    #[must_use]
    pub const fn verb(&self) -> Verb {
        self.0.verb
    }

    /// Returns the lease, if the operation concerned one.
    #[must_use]
    pub const fn lease(&self) -> Option<&LeaseName> {
        self.0.lease.as_ref()
    }

    /// Returns the store's address, without secrets.
    #[must_use]
    pub fn store(&self) -> &str {
        &self.0.store
    }

    /// Returns whether trying again can help.
    #[must_use]
    pub const fn retry(&self) -> Retry {
        match self.0.kind {
            StoreErrorKind::Unreachable
            | StoreErrorKind::TimedOut(_)
            | StoreErrorKind::Locked(_)
            | StoreErrorKind::SessionMissing
            | StoreErrorKind::Restarted(_)
            // The retry needs a new attempt id.
            | StoreErrorKind::SpentAttempt
            | StoreErrorKind::Other => Retry::Soon,
            StoreErrorKind::ReadOnly
            | StoreErrorKind::NotWriting(_)
            | StoreErrorKind::NotLaidOut(_)
            | StoreErrorKind::Full
            | StoreErrorKind::ClockAhead(_)
            | StoreErrorKind::Denied
            | StoreErrorKind::Untrusted(_)
            | StoreErrorKind::Corrupt { .. }
            | StoreErrorKind::FenceExhausted(_) => Retry::AfterRepair,
            StoreErrorKind::Foreign { .. }
            | StoreErrorKind::NewerSchema { .. }
            | StoreErrorKind::NewerFormat { .. }
            | StoreErrorKind::NeverIssued { .. }
            | StoreErrorKind::Config(_)
            | StoreErrorKind::Closed => Retry::Never,
        }
    }
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.verb.as_str())?;
        if let Some(lease) = &self.0.lease {
            write!(f, " of lease {lease}")?;
        }
        write!(f, " on {}: {}", self.0.store, self.0.kind)?;
        // The cause is part of the message, because errors are more often printed in one line than as a
        // chain.
        if let Some(cause) = &self.0.cause {
            f.write_str(&causes(&self.0.kind.to_string(), &**cause))?;
        }
        f.write_str(if self.0.is_unknown { " (it may have taken effect)" } else { "" })
    }
}

/// Iterates over an error and then each of its causes.
pub fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// An error whose message says all that its source does, in better words. [`causes`] does not look below it.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Explained {
    pub(crate) message: String,
    pub(crate) source: Box<dyn Error + Send + Sync>,
}

/// Returns the text to append to `message`: `error` and its causes, each after a colon. Any of them is left
/// out if `message` or another of them already contains its text.
#[must_use]
pub fn causes(message: &str, error: &(dyn Error + 'static)) -> String {
    let message_words = words(message);
    let count = chain(error).position(|cause| cause.is::<Explained>()).map_or(usize::MAX, |index| index + 1);
    let causes: Vec<_> = chain(error).take(count).map(ToString::to_string).collect();
    let mut text = String::new();
    for (index, cause) in causes.iter().enumerate() {
        // Many errors already include the text of their cause.
        let is_already_shown = message_words.contains(&words(cause))
            || causes[..index].iter().any(|outer| outer.contains(cause.as_str()));
        // Of two equal causes, the first is shown, so only a longer one replaces this cause.
        let is_shown_later =
            causes[index + 1..].iter().any(|inner| inner.contains(cause.as_str()) && inner != cause);
        if !is_already_shown && !is_shown_later {
            text.extend([": ", cause]);
        }
    }
    text
}

/// Implements `Debug` for errors as their message with its causes, because that is what a `main` prints when
/// it returns one, and what `unwrap` prints.
#[doc(hidden)]
#[macro_export]
macro_rules! debug_as_message {
    ($error:ty) => {
        impl ::std::fmt::Debug for $error {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                let message = self.to_string();
                write!(f, "{message}{}", $crate::causes(&message, self))
            }
        }
    };
}

/// Returns the words of a text, without quotes and punctuation.
fn words(text: &str) -> String {
    let words: Vec<_> = text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).collect();
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Layer(&'static str, #[source] Option<Box<Self>>);

    fn display_chain(layers: &[&'static str]) -> String {
        let chain = layers.iter().rev().fold(None, |inner, message| Some(Box::new(Layer(message, inner))));
        let error = StoreError::new(StoreErrorKind::Closed, Verb::Connect, "x:");
        match chain {
            Some(chain) => error.because(*chain).to_string(),
            None => error.to_string(),
        }
    }

    #[test]
    fn display_deduplicates_causes() {
        let head = "connect on x:: the store was closed by this process";
        assert_eq!(display_chain(&[]), head);
        assert_eq!(display_chain(&["outer", "inner"]), format!("{head}: outer: inner"));
        assert_eq!(display_chain(&["timed out", "timed out"]), format!("{head}: timed out"));
        assert_eq!(
            display_chain(&["connecting: refused", "refused"]),
            format!("{head}: connecting: refused")
        );
        assert_eq!(
            display_chain(&["no database", "code 26: no database"]),
            format!("{head}: code 26: no database")
        );
        assert_eq!(display_chain(&["\"the store\": was closed"]), head, "however it is quoted");
    }
}
