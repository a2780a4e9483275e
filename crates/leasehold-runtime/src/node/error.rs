//! The errors of settings ([`ConfigError`]), holds ([`HoldError`]) and nodes ([`StartError`]).
//!
//! A *hold* is one use of a lease for one piece of work, from acquisition to release. A *shared* hold is like
//! a read lock.

use crate::term::finished::Finished;
use leasehold_core::{
    Defeat, LeaseName, Lost, LostCause, NameError, Obstacle, StoreError, TimingError, causes,
};
use std::{error::Error, sync::Arc, time::Duration};

/// A setting is invalid. Nothing was sent to the store.
#[derive(Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The name is invalid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The durations cannot work together.
    #[error(transparent)]
    Timing(#[from] TimingError),
    /// A setting of a consumer or a relay is out of its range, as the text says.
    #[error("{0}")]
    Feed(String),
    /// `max_silence` is not longer than the time between two renewals, which is how often heartbeats are
    /// checked.
    #[error(
        "a max_silence of {max_silence:?} is too short: \
         it must be longer than the time between two renewals, {renew_every:?}"
    )]
    SilenceTooShort {
        /// The requested value.
        max_silence: Duration,
        /// The renewal interval.
        renew_every: Duration,
    },
    /// The time of [`Lease::forget_after`](crate::Lease::forget_after) is too short to be safe.
    #[error(
        "a forget_after of {time:?} is too short for delayed requests: with this ttl, use {min:?} or more"
    )]
    ForgetTooSoon {
        /// The requested value.
        time: Duration,
        /// The shortest value that the ttl allows.
        min: Duration,
    },
    /// The store does not support a crash witness: a connection or file lock whose end shows that its holder
    /// has died.
    #[error("this {kind} store does not support crash witnesses: turn the option off, or use another store")]
    NoCrashWitness {
        /// The kind of store.
        kind: &'static str,
    },
    /// The limit of a semaphore is out of range.
    #[error("a semaphore has 1 to {max} places, not {limit}")]
    Limit {
        /// The requested value.
        limit: u32,
        /// The highest limit.
        max: u32,
    },
    /// The name of a semaphore is too long. It must leave room for the suffix of the semaphore's leases,
    /// which are named `NAME/place/I`.
    #[error("the name of a semaphore may have {max} bytes, not {bytes}")]
    SemaphoreName {
        /// The length of the name, in bytes.
        bytes: usize,
        /// The maximum length, in bytes.
        max: usize,
    },
    /// A hold has too many names.
    #[error("a hold may have {max} names, not {names}")]
    TooManyNames {
        /// The number of different names.
        names: usize,
        /// The maximum number of names.
        max: usize,
    },
    /// A shared hold asks for a crash witness.
    #[error(
        "lease {name} cannot be shared with a crash witness, \
         because one crash would end the term of all sharers: turn the option off"
    )]
    SharedCrashWitness {
        /// The lease.
        name: LeaseName,
    },
    /// Work requested a lease that it already holds.
    ///
    /// This error is returned if either hold is shared, if the inner hold has several names, or if one of the two
    /// is a semaphore of that name. Otherwise the inner hold logs a warning and waits.
    #[error(
        "this work already holds lease {name}, and a hold cannot be nested, upgraded or downgraded: \
         end the outer hold first"
    )]
    Nested {
        /// The lease.
        name: LeaseName,
    },
}

leasehold_core::debug_as_message!(ConfigError);

/// A lease was not acquired, or its work did not finish. [`is_unknown`](Self::is_unknown) tells whether the
/// work may have run.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use leasehold::Node;
///
/// let node = Node::connect("memory:").await?;
/// match node.lease("report").try_once().hold(|_term| async { println!("writing the report") }).await {
///     Ok(_) => println!("done"),
///     Err(error) if error.is_busy() => println!("another replica writes it"),
///     Err(error) => return Err(error.into()),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum HoldError {
    /// A setting is invalid. Nothing was sent to the store.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The lease was not acquired, and the work was not started. If the store's answer was lost, the lease
    /// [may still be held](Defeat::may_be_held).
    #[error("lease {name} was not acquired: {defeat}{}", not_acquired_suffix(defeat, blockers.as_deref()))]
    #[non_exhaustive]
    NotAcquired {
        /// The lease.
        name: LeaseName,
        /// The reason: another replica holds the lease, the wait timed out, or the store failed.
        defeat: Defeat,
        /// Who blocked a caller that waited behind a shared term, as a text for people. The message of this
        /// error includes it.
        blockers: Option<Box<str>>,
    },
    /// The lease was lost. If [`is_unknown`](Self::is_unknown) returns `true`, the work was cancelled while
    /// it was running. Otherwise it never started.
    #[error(transparent)]
    Lost(Lost),
    /// The work returned an error. The lease was released after that.
    #[error("the work under lease {name} failed{}", failure_suffix(held.lost.as_ref(), &**error))]
    Failed {
        /// The lease.
        name: LeaseName,
        /// The fencing token of the term, and whether the lease was lost before the work returned. The loss
        /// may have caused the error.
        held: Box<Finished<()>>,
        /// The error of the work. The message of this `HoldError` already contains its text.
        error: Arc<dyn Error + Send + Sync>,
    },
    /// The work panicked. The lease was released after that.
    #[error("the work under lease {name} panicked: {message}")]
    Panicked {
        /// The lease.
        name: LeaseName,
        /// The message of the panic.
        message: Arc<str>,
    },
    /// The node was stopped. If [`is_unknown`](Self::is_unknown) returns `true`, the work was cancelled while
    /// it was running. Otherwise it never started.
    #[error(
        "the work under lease {name} {}",
        if *has_begun {
            "was stopped, because its node was stopped; it may have run in part"
        } else {
            "never began, because its node was stopped"
        }
    )]
    #[non_exhaustive]
    Stopped {
        /// The lease.
        name: LeaseName,
        /// Whether the work may have run, at least in part.
        has_begun: bool,
    },
}

leasehold_core::debug_as_message!(HoldError);

/// Returns the suffix of the message of [`HoldError::NotAcquired`].
fn not_acquired_suffix(defeat: &Defeat, blockers: Option<&str>) -> String {
    if defeat.may_be_held() {
        return "; the work did not run, but the lease may be held until its ttl ends".to_owned();
    }
    blockers.map(|blockers| format!("; {blockers}")).unwrap_or_default()
}

/// Returns the suffix of the message of [`HoldError::Failed`]. The cause of a loss is left out if the work's
/// error already contains it.
fn failure_suffix(lost: Option<&LostCause>, error: &(dyn Error + 'static)) -> String {
    // `causes` puts a colon before each error of the chain.
    let chain = causes("", error);
    match lost.map(LostCause::to_string) {
        Some(loss) if chain.contains(&loss) => format!(", after the lease was lost{chain}"),
        Some(loss) => format!(", after the lease was lost: {loss}{chain}"),
        None => chain,
    }
}

impl HoldError {
    /// Returns `true` if the lease was not acquired because another caller held it, whether or not this
    /// caller waited. Returns `false` for all other errors, including a store that failed or never answered.
    ///
    /// A caller that waits sends few requests. So if the store stops responding during a wait, the caller may
    /// not notice, and this method can still return `true`. Conversely, it returns `false` if a very short wait
    /// ends behind another caller of this node, before the store has answered that caller.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// # let _other = node.lease("stock").acquire().await?;
    /// let status = match node.lease("stock").wait(std::time::Duration::from_millis(10)).acquire().await {
    ///     Ok(_guard) => 200,
    ///     Err(error) if error.is_busy() => 409,
    ///     Err(_) => 503,
    /// };
    /// # assert_eq!(status, 409);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub const fn is_busy(&self) -> bool {
        matches!(
            self,
            Self::NotAcquired {
                defeat: Defeat::Busy(_) | Defeat::TimedOut { last: Some(Obstacle::Held(_)) },
                ..
            }
        )
    }

    /// Returns `true` if the work may have run, at least in part, and `false` if it certainly never started.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        match self {
            Self::Config(_) | Self::NotAcquired { .. } => false,
            Self::Stopped { has_begun, .. } | Self::Lost(Lost { has_begun, .. }) => *has_begun,
            Self::Failed { .. } | Self::Panicked { .. } => true,
        }
    }

    /// Returns the error of a stopped hold whose work may have run.
    pub(crate) const fn stopped(name: LeaseName) -> Self {
        Self::Stopped { name, has_begun: true }
    }

    /// Records whether the work had begun when it was stopped or its lease was lost.
    pub(crate) const fn with_begun(mut self, value: bool) -> Self {
        if let Self::Stopped { has_begun, .. } | Self::Lost(Lost { has_begun, .. }) = &mut self {
            *has_begun = value;
        }
        self
    }
}

/// A node could not be started, or has ended.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The store could not be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The replica's name is invalid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// There is no tokio runtime, or it is shutting down.
    #[error("there is no running tokio runtime: start the node inside one")]
    NoRuntime,
    /// The node was stopped.
    #[error("the node has been stopped: start another one")]
    Stopped,
    /// The operating system could not spawn the [thread for renewals](crate::Node::with_renewal_thread).
    #[error("the thread for renewals could not be started: {0}")]
    Thread(Arc<std::io::Error>),
}

leasehold_core::debug_as_message!(StartError);
