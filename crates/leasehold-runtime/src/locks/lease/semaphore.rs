//! [`Semaphore`], a set of leases of which a caller holds any one.

use super::{Lease, LeaseGuard, TimeLimit};
use crate::{
    locks::lease_options::lease_option_setters,
    node::{
        Node,
        error::{ConfigError, HoldError},
        queue::LeaseChoice,
    },
    term::{Term, finished::Finished, worker::WorkResult},
};
use leasehold_core::{
    LeaseName,
    internal::{name::MAX_NAME_BYTES, semaphore},
};
use std::time::Duration;

/// The longest suffix that is appended to a semaphore's name: that of the last possible place.
const LONGEST_SUFFIX: &str = "/place/255";

/// Lets a limited number of callers work at once, across all replicas. Created by [`Node::semaphore`].
///
/// A semaphore consists of `limit` leases called *places*, named `NAME/place/I` with a zero-based `I`. Each
/// expires if its holder crashes, and has its own fencing tokens. Tokens of different places cannot be
/// compared. A holder that is paused until its lease has expired may resume while its successor is running,
/// and so exceed the limit.
///
/// Each caller applies its own limit. If callers pass different limits for the same name, the highest one bounds the
/// number of holders.
///
/// A semaphore has the timing, the waits and the guards of a [`Lease`], but cannot be shared or combined with
/// other names. Its callers wait in the same order as those of a lease. But if several places become free at
/// once, a later caller can overtake a waiter, which keeps its position.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), leasehold::BoxError> {
/// let node = leasehold::Node::connect("memory:").await?;
/// let export = node.semaphore("exports", 3).hold(|place, term| async move {
///     Ok::<_, leasehold::Lost>(format!("place {place}, fence {}", term.check()?.fence()))
/// });
/// assert_eq!(export.await?.output, "place 0, fence 1");
/// # Ok(())
/// # }
/// ```
///
/// # A lock of the same name
///
/// A semaphore does not work beside any holder of the lease `NAME`: a lock, a reader, an election or a schedule.
/// Whichever comes later logs a warning, and asks once a second until the other form has no holder. The two have no
/// common queue, so a form that is held all the time keeps the other one waiting. Work that holds one form and asks
/// for the other fails with [`ConfigError::Nested`].
///
/// The store records in the entry of `NAME` that places may be held, and each grant of a place reads that entry.
/// So the credentials of both forms must cover the lease `NAME` and its places. The two are not kept apart if one of
/// them runs version 0.2.0. Neither are they if that entry is gone, until the next grant of a place. A failover can
/// lose the entry, and `prune` and `forget_after` of version 0.2.0 can remove it.
#[derive(Debug)]
#[must_use = "a place is acquired only once `hold`, `hold_scoped` or `acquire` is called"]
pub struct Semaphore {
    lease: Lease,
}

impl Semaphore {
    /// The largest `limit` that [`Node::semaphore`] accepts.
    pub const MAX_LIMIT: u32 = 256;

    lease_option_setters!(lease.options);

    /// Waits at most this long for a place. Default: no limit. A zero duration is equivalent to
    /// [`try_once`](Self::try_once).
    ///
    /// Even with a very short wait, the call tries each place that may be free, so it can take longer than
    /// `at_most`. See [`Lease::wait`].
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// use std::time::Duration;
    ///
    /// let guard = node.semaphore("exports", 1).wait(Duration::from_secs(5)).acquire().await?;
    /// assert_eq!(guard.place(), Some(0));
    /// # Ok(())
    /// # }
    /// ```
    pub const fn wait(mut self, at_most: Duration) -> Self {
        self.lease.wait = TimeLimit::For(at_most);
        self
    }

    /// Lets the store forget each place once it has been unused for `time`. See [`Lease::forget_after`].
    pub const fn forget_after(mut self, time: Duration) -> Self {
        self.lease.options.forget_after = Some(time);
        self
    }

    /// Declares that the work of `term` needs this place even during a shutdown. See [`Lease::for_term`].
    pub fn for_term(self, term: &Term) -> Self {
        Self { lease: self.lease.for_term(term) }
    }

    /// Asks once for each place, until one is granted. If all are held, the result is
    /// [`HoldError::NotAcquired`].
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let _first = node.semaphore("exports", 2).try_once().acquire().await?;
    /// let _second = node.semaphore("exports", 2).try_once().acquire().await?;
    /// let third = node.semaphore("exports", 2).try_once().acquire().await;
    /// assert!(third.is_err_and(|error| error.is_busy()));
    /// # Ok(())
    /// # }
    /// ```
    pub const fn try_once(self) -> Self {
        self.wait(Duration::ZERO)
    }

    /// Acquires a free place, runs `work` with its zero-based index, and releases the place. See
    /// [`Lease::hold`].
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let devices = ["gpu0", "gpu1"];
    /// let render = node.semaphore("gpus", 2).hold(move |place, term| async move {
    ///     term.check()?;
    ///     Ok::<_, leasehold::Lost>(devices[place as usize])
    /// });
    /// assert_eq!(render.await?.output, "gpu0");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns the same errors as [`Lease::hold`], and [`HoldError::Config`] if the limit is 0 or above
    /// [`MAX_LIMIT`](Self::MAX_LIMIT).
    pub fn hold<R, F, Fut>(
        self,
        work: F,
    ) -> impl Future<Output = Result<Finished<R::Output>, HoldError>> + Send
    where
        R: WorkResult<Output: Send + 'static>,
        F: FnOnce(u32, Term) -> Fut + Send + 'static,
        Fut: Future<Output = R> + Send + 'static,
    {
        self.lease.hold(|term| work(place_of(&term), term))
    }

    /// Like [`Lease::hold_scoped`]: the work may borrow, and keeps its error type.
    ///
    /// # Errors
    /// Like [`hold`](Self::hold), but an error of the work is in [`Finished::output`], and a panic of the
    /// work resumes in the caller.
    pub async fn hold_scoped<T, E, F, Fut>(self, work: F) -> Result<Finished<Result<T, E>>, HoldError>
    where
        F: FnOnce(u32, Term) -> Fut,
        Fut: Future<Output = Result<T, E>>,
    {
        self.lease.hold_scoped(|term| work(place_of(&term), term)).await
    }

    /// Like [`Lease::acquire`]: returns a guard that keeps one place.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let first = node.semaphore("exports", 2).acquire().await?;
    /// let second = node.semaphore("exports", 2).acquire().await?;
    /// assert_ne!(first.place(), second.place());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns the same errors as [`Lease::acquire`], and [`HoldError::Config`] if the limit is 0 or above
    /// [`MAX_LIMIT`](Self::MAX_LIMIT).
    pub async fn acquire(self) -> Result<LeaseGuard, HoldError> {
        self.lease.acquire().await
    }
}

impl Node {
    /// Returns a builder for one hold of a semaphore with `limit` places, 1 to 256. The name may have up to
    /// 190 bytes. An invalid name or limit is reported when the semaphore is used.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let guard = node.semaphore("exports", 3).acquire().await?;
    /// assert!(guard.place().is_some_and(|place| place < 3));
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn semaphore(&self, name: impl AsRef<str>, limit: u32) -> Semaphore {
        Semaphore { lease: Lease::new(self.clone(), build_places(name.as_ref(), limit)) }
    }
}

/// Validates the name and the limit of a semaphore, and returns the names of its places and of its list of
/// waiters.
fn build_places(name: &str, limit: u32) -> Result<LeaseChoice, ConfigError> {
    if !(1..=Semaphore::MAX_LIMIT).contains(&limit) {
        return Err(ConfigError::Limit { limit, max: Semaphore::MAX_LIMIT });
    }
    let max = MAX_NAME_BYTES - LONGEST_SUFFIX.len();
    if name.len() > max {
        return Err(ConfigError::SemaphoreName { bytes: name.len(), max });
    }
    let name = LeaseName::new(name)?;
    let places = (0..limit).map(|place| semaphore::place(&name, place)).collect::<Result<_, _>>()?;
    Ok(LeaseChoice { roster: LeaseName::new(format!("{name}/waiters"))?, places, name })
}

/// Returns the index of the place that `term` holds. Panics if the term is not that of a semaphore.
fn place_of(term: &Term) -> u32 {
    term.claim.place.as_ref().expect("the task of a semaphore's hold names its place").number
}
