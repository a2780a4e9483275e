//! The store's operations, implemented once on top of every driver.
//!
//! ```text
//! leases          acquire, renew, release: decide on the known state, compare and swap, retry on conflict
//! ├─ cache        the last known state of each lease, which saves reads
//! ├─ host_clock   the time that tokens follow if the store reports none
//! ├─ contention   back-off after lost swaps
//! ├─ sharing      joining, renewing and leaving a shared term
//! ├─ name_locks   serializes the sharers of one process
//! ├─ overlap      lets slow renewals of sharers use each other's writes
//! ├─ semaphores   keeps a semaphore and a lock of one name apart
//! ├─ prune        removes unused leases when an operator asks for it
//! ├─ sweep        removes the leases that ask to be forgotten
//! └─ floor        keeps the tokens of those names rising
//! fences          the highest fencing token that each resource has accepted
//! ├─ gate         a lock that keeps other writers out of a resource
//! └─ shared_gates lets the callers of one process share a gate
//! candidates      the candidates for each lease
//! └─ sleepers     the wake-ups of those that are far back
//! ledgers         the slots of each schedule that have run
//! messages        messages between replicas
//! subscriber      one task that feeds the store's changes to all watches and inboxes of this process
//! dyn_driver      the driver as a trait object, so that the modules above are compiled once
//! forward         delegates from the generic `DriverStore` to the type-erased store
//! ```
//!
//! A *term* is the time for which a lease is held under one fencing token. A shared term has several holders,
//! the *sharers*. A *slot* is a time at which a schedule is due.

mod cache;
mod candidates;
mod contention;
mod dyn_driver;
mod fences;
mod floor;
mod forward;
mod gate;
mod host_clock;
mod leases;
mod ledgers;
mod messages;
mod name_locks;
mod overlap;
mod prune;
mod semaphores;
mod shared_gates;
mod sharing;
mod sleepers;
mod subscriber;
mod sweep;

use crate::{
    Acquire, Admit, BoxFuture, Force, LeaseName, Release, Renew, SharedStore, StoreError, Verb,
    driver::{Collection, Connect, Driver, DriverError, Found, Key, Listed, Selection, Swap, Swapped},
    schedule::WriteLedger,
};
use cache::LeaseCache;
use dyn_driver::DynDriver;
use floor::LastFloor;
use futures_util::TryStreamExt;
use host_clock::HostClock;
use name_locks::NameLocks;
use overlap::Overlaps;
use shared_gates::SharedGates;
use sleepers::Sleepers;
use std::{
    fmt,
    panic::AssertUnwindSafe,
    sync::{Arc, atomic::AtomicBool},
};
use subscriber::Subscribers;
use sweep::Sweeper;

/// A store on top of a driver, with every operation that leasehold needs.
///
/// Clones share the same connections, which close when the last clone is dropped. Dropping the store does not
/// release the leases that were acquired through it; they are left to expire.
pub struct DriverStore<D: Driver> {
    // The only trait object in `erased` is `driver`, so the type `D` already determines unwind safety.
    erased: AssertUnwindSafe<ErasedStore>,
    driver: Arc<D>,
}

/// The future of [`DriverStore::open_shared`].
pub type Opening<'a> = BoxFuture<'a, Result<SharedStore, StoreError>>;

/// The store without the type of its driver. It is not generic, so only this crate compiles it.
#[derive(Clone)]
struct ErasedStore {
    shared: Arc<Shared>,
    subscribers: Arc<Subscribers>,
    sweeper: Arc<Sweeper>,
}

/// The state that requests share with the tasks of the subscriber and the sweeper.
struct Shared {
    driver: Arc<dyn DynDriver>,
    cache: LeaseCache,
    /// The gates that callers in this process hold or wait for together.
    gates: SharedGates,
    /// Serializes this process's joins and releases of each shared lease.
    sharer_locks: NameLocks,
    /// The renewals of shared leases that are in flight.
    overlaps: Overlaps,
    sleepers: Sleepers,
    last_floor: LastFloor,
    host_clock: Option<HostClock>,
    /// Whether [`Shared::announce_marks`] has succeeded.
    has_announced_marks: AtomicBool,
}

impl<D: Driver> Clone for DriverStore<D> {
    fn clone(&self) -> Self {
        Self { erased: AssertUnwindSafe(self.erased.clone()), driver: self.driver.clone() }
    }
}

impl<D: Driver> fmt::Debug for DriverStore<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.driver.fmt(f)
    }
}

impl<D: Driver> DriverStore<D> {
    /// Creates a store on this driver.
    #[must_use]
    pub fn on(driver: D) -> Self {
        let driver = Arc::new(driver);
        Self { erased: AssertUnwindSafe(ErasedStore::on(driver.clone())), driver }
    }

    /// Returns the driver.
    #[must_use]
    pub fn driver(&self) -> &D {
        &self.driver
    }
}

impl<D: Driver + Connect> DriverStore<D> {
    /// Opens the store at an address that [`Connect::parse`] reads.
    ///
    /// # Errors
    /// The [kind](StoreError::kind) of the error gives the reason:
    ///
    /// - `Config`: the address is invalid.
    /// - `Unreachable` or `TimedOut`: no server answers at the address.
    /// - `Denied`: the store denied access.
    /// - `Foreign`: the data belongs to another program.
    /// - `NewerSchema`: a newer version of leasehold wrote the data.
    pub async fn open(address: &str) -> Result<Self, StoreError> {
        let config = D::parse(address).map_err(|kind| StoreError::new(kind, Verb::Connect, D::KIND))?;
        Self::with(&config).await
    }

    /// Like [`open`](Self::open), but returns a boxed future and a trait object.
    #[doc(hidden)]
    pub fn open_shared(address: &str) -> Opening<'_> {
        Box::pin(async move { Ok(Arc::new(Self::open(address).await?) as SharedStore) })
    }

    /// Opens the store that a configuration describes.
    ///
    /// # Errors
    /// Like [`open`](Self::open).
    pub async fn with(config: &D::Config) -> Result<Self, StoreError> {
        let driver = D::connect(config).await;
        driver.map(Self::on).map_err(|e| e.into_store_error(Verb::Connect, &D::shown(config), None))
    }
}

impl ErasedStore {
    fn on(driver: Arc<dyn DynDriver>) -> Self {
        let shared = Arc::new(Shared {
            host_clock: HostClock::of(driver.capabilities().reach, driver.address()),
            driver,
            cache: LeaseCache::default(),
            gates: SharedGates::default(),
            sharer_locks: NameLocks::default(),
            overlaps: Overlaps::default(),
            sleepers: Sleepers::new(),
            last_floor: LastFloor::default(),
            has_announced_marks: AtomicBool::new(false),
        });
        let sweeper = Arc::new(Sweeper::new(shared.clone()));
        Self { subscribers: Arc::new(Subscribers::new(shared.clone())), sweeper, shared }
    }
}

impl fmt::Debug for ErasedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shared.driver.fmt(f)
    }
}

impl Shared {
    /// Adds the operation, the store's address and the lease to a driver's error.
    fn error(&self, error: DriverError, verb: Verb, lease: Option<&LeaseName>) -> StoreError {
        error.into_store_error(verb, self.driver.address(), lease)
    }

    /// Converts an error into the outcome `Refused` if certainly nothing was changed, and into `Unknown`
    /// otherwise.
    fn failure_outcome<A: Outcome>(&self, error: DriverError, verb: Verb, lease: &LeaseName) -> A {
        let is_unknown = error.is_unknown();
        let error = self.error(error, verb, Some(lease));
        if is_unknown { A::unknown(error) } else { A::refused(error) }
    }

    /// Reads a single entry.
    async fn find(&self, key: &Key) -> Found {
        self.driver.get(std::slice::from_ref(key)).await.pop().unwrap_or(Ok(None))
    }

    /// Sends a single swap. If the driver omits the answer, the outcome is unknown.
    async fn swap(&self, swap: Swap) -> Result<Swapped, DriverError> {
        let mut answers = self.driver.compare_and_swap(std::slice::from_ref(&swap)).await;
        answers.pop().unwrap_or_else(|| Err(DriverError::unknown(crate::StoreErrorKind::Other)))
    }

    /// Reads all pages of a permanent collection.
    async fn list_all(&self, collection: Collection, prefix: &str) -> Result<Listed, DriverError> {
        self.driver.pages(collection, prefix).try_concat().await
    }

    /// Lists `groups` in a collection whose entries expire. Falls back to the whole collection if the driver
    /// cannot list several groups at once.
    async fn list_groups(
        &self,
        collection: Collection,
        groups: &[&str],
    ) -> Result<GroupListing, DriverError> {
        if let Some(entries) = self.driver.list_groups(collection, groups).await? {
            return Ok(GroupListing { entries, is_complete: false });
        }
        let entries = self.driver.list(collection, Selection::Prefix("")).await?;
        Ok(GroupListing { entries, is_complete: true })
    }
}

/// The result of [`Shared::list_groups`].
struct GroupListing {
    entries: Listed,
    /// Whether `entries` is the whole collection, and not only the requested groups.
    is_complete: bool,
}

/// The result type of a store operation, which distinguishes a definite failure from an unknown outcome.
trait Outcome: Sized {
    /// Returns the outcome of an operation that certainly changed nothing.
    fn refused(error: StoreError) -> Self;
    /// Returns the outcome of an operation that may have taken effect.
    fn unknown(error: StoreError) -> Self;
}

macro_rules! impl_outcome {
    ($($answer:ident),*) => {$(
        impl Outcome for $answer {
            fn refused(error: StoreError) -> Self { Self::Refused(error) }
            fn unknown(error: StoreError) -> Self { Self::Unknown(error) }
        }
    )*};
}
impl_outcome!(Acquire, Renew, Release, Force, Admit, WriteLedger);
