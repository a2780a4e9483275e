//! [`Driver`], the part of a store that is specific to one kind of server.
//!
//! A driver keeps small [entries](Entry) with a version and a time to live, and changes them by
//! compare-and-swap. The [`Key`] of an entry names its collection, its group (such as a lease's name) and an
//! item in that group. An entry may have an *attachment*: bytes that are read only on request.
//!
//! ```text
//! LeaseStore, Roster, Messages, FenceChecks   the traits that actors use
//! └─ DriverStore                              implements them: reads an entry, decides, and swaps it
//!    └─ Driver                                stores the entries
//! ```
//!
//! A driver does not implement the rules of leases: it treats values as opaque.
//! [`docs/contributing/driver.md`](https://docs.rs/crate/leasehold-core/latest/source/docs/contributing/driver.md)
//! shows how to write one.
//!
//! # Rules for a driver
//!
//! 1. **A swap is one atomic step at the store**: condition, value, attachment and time to live. Each
//!    [`Swap`] is independent: a batch has no order, and if one swap fails, the others may succeed.
//! 2. **A version is never reused**, not even after the store lost its latest writes (a failover, a restored
//!    backup). On a store that can be rolled back, use a random stamp as the version, not a counter.
//! 3. **The condition covers time.** [`Condition::Unchanged`] compares the version and whether the entry is
//!    live, because extending an entry does not change its version. Otherwise a late renewal would revive an
//!    expired lease.
//! 4. **The store judges time**, by its own clock. No time of a client is stored or compared. If the store
//!    cannot judge time, implement [`Documents`], and let [`ObservedDriver`] do it.
//! 5. **Extending is cheap**: where the store allows it, [`Write::Extend`] writes no value and notifies no
//!    subscriber.
//! 6. **An error says what is known**: [`DriverError::unknown`] unless it is certain that nothing was
//!    changed.
//! 7. **An unreadable entry is reported with [`DriverError::corrupt`]**, without failing the rest of the
//!    answer, and is left as it is.
//! 8. **Keys are data**: passed as parameters, encoded without collisions, compared byte by byte.
//! 9. **Correctness never depends on notifications.** One that is late, lost or refused may cause a delay,
//!    but must never lose a change.
//!
//! Every future may be dropped at any await: the request was then either sent or not, and the connection
//! stays usable.

pub mod address;
mod documents;
mod doubt;
mod entry;
mod error;
mod findings;
pub(crate) mod head;
pub(crate) mod layout;
pub(crate) mod link;
mod observed;
pub(crate) mod pages;
pub(crate) mod path;
mod server_clock;
mod subscription;
mod swap;

pub use documents::{Change, Changes, Content, Document, Documents, ListedDocuments, Revision};
pub use doubt::{or_doubt, renewal_patience};
pub(crate) use entry::OWN_GROUP;
pub use entry::{Collection, Entry, Key, Liveness, Selection, SessionId, Version};
pub use error::{DriverError, root_cause};
pub use observed::{ObservedDriver, ObservedSubscription};
pub(crate) use pages::paced;
pub use pages::{PAGE, Pages, pages_by_cursor, pages_by_keys};
pub use server_clock::ServerClock;
pub use subscription::{Event, Subscription, Topic};
pub use swap::{Attachment, Condition, Swap, Swapped, Write};

use crate::{Capabilities, Finding, StoreErrorKind};
use std::{fmt, sync::Arc, time::Duration};

/// The result of looking up one entry: present, absent or unreadable.
pub type Found = Result<Option<Entry>, DriverError>;

/// The entries of a listing. An unreadable entry does not hide the others.
pub type Listed = Vec<(Key, Result<Entry, DriverError>)>;

/// A store that keeps entries. The [rules](self) say what it must guarantee.
pub trait Driver: Send + Sync + fmt::Debug + 'static {
    /// The stream of changes.
    type Subscription: Subscription;

    /// Returns the store's address without secrets, as errors and spans show it.
    fn address(&self) -> &str;

    /// Returns the name of an entry in errors, such that an operator finds it with the store's own tools.
    fn name(&self, key: &Key) -> String {
        key.to_string()
    }

    /// Returns the time limits for requests, if the store has a server. They adapt to the ttls of the
    /// requested leases.
    #[doc(hidden)]
    fn limits(&self) -> Option<&link::Limits> {
        None
    }

    /// See [`LeaseStore::is_overdue`](crate::LeaseStore::is_overdue).
    fn is_overdue(&self, _key: &Key) -> impl Future<Output = bool> + Send {
        std::future::ready(false)
    }

    /// Returns what the store guarantees.
    fn capabilities(&self) -> &Capabilities;

    /// Returns an estimate of the store's clock in milliseconds since 1970, or `None` if the store does not
    /// report its time.
    ///
    /// This must not send a request. Return the last time that the store reported, plus the time elapsed
    /// since. Read the store's time with the first request, and again on each new connection.
    ///
    /// A store that many hosts share derives its fencing tokens from this clock, because a server can lose
    /// its latest tokens. With `None`, they follow the clock of the host that asks for the lease. The estimate
    /// is never used to expire entries.
    fn time(&self) -> Option<u64>;

    /// Returns how far [`time`](Self::time) can differ between two processes, in addition to the error of one
    /// round trip.
    fn max_skew(&self) -> Duration {
        Duration::ZERO
    }

    /// See [`Ledgers::time_since_loss`](crate::schedule::Ledgers::time_since_loss).
    #[doc(hidden)]
    fn time_since_loss(&self) -> Option<Duration> {
        None
    }

    /// Returns when each of these leases was last in use, in milliseconds of [`time`](Self::time). This is
    /// the time of its last write or extension, or of the expiry that followed.
    ///
    /// An element is `None` if the time is unknown, which is the default. `prune` then measures the lease's
    /// age from the beginning of its last term.
    fn used_until(&self, keys: &[Key]) -> impl Future<Output = Result<Vec<Option<u64>>, DriverError>> + Send {
        std::future::ready(Ok(vec![None; keys.len()]))
    }

    /// Reads entries: one answer for each key, in the same order.
    fn get(&self, keys: &[Key]) -> impl Future<Output = Vec<Found>> + Send;

    /// Reads the attachment of an entry. No other request returns it.
    fn attachment(&self, key: &Key) -> impl Future<Output = Result<Option<Arc<[u8]>>, DriverError>> + Send;

    /// Changes each entry whose condition holds: one answer for each swap, in the same order. The caller
    /// passes no key twice.
    fn compare_and_swap(
        &self,
        swaps: &[Swap],
    ) -> impl Future<Output = Vec<Result<Swapped, DriverError>>> + Send;

    /// Returns the entries of a collection. Those of one group are in the order of their creation.
    fn list(
        &self,
        collection: Collection,
        selection: Selection<'_>,
    ) -> impl Future<Output = Result<Listed, DriverError>> + Send;

    /// Lists entries as [`list`](Self::list) does, and reads one more. The default sends two requests at
    /// once. A store without a clock of its own needs both answers for a new name, and may save a request here.
    #[doc(hidden)]
    fn list_and_get(
        &self,
        collection: Collection,
        selection: Selection<'_>,
        key: &Key,
    ) -> impl Future<Output = (Result<Listed, DriverError>, Found)> + Send {
        let found = async { self.get(std::slice::from_ref(key)).await.pop().unwrap_or(Ok(None)) };
        futures_util::future::join(self.list(collection, selection), found)
    }

    /// Returns the entries of a [permanent](Collection::is_permanent) collection whose groups begin with
    /// `prefix`, if possible in the order of their groups. An entry that exists throughout the listing is
    /// listed once, even if others are removed between two pages. The default is one page.
    fn pages<'a>(&'a self, collection: Collection, prefix: &'a str) -> Pages<'a> {
        Box::pin(futures_util::stream::once(self.list(collection, Selection::Prefix(prefix))))
    }

    /// Lists the expiring entries of several groups. Implement this if listing a whole collection is costly.
    ///
    /// The default returns `None`, which makes the caller list the whole collection.
    fn list_groups(
        &self,
        _collection: Collection,
        _groups: &[&str],
    ) -> impl Future<Output = Result<Option<Listed>, DriverError>> + Send {
        std::future::ready(Ok(None))
    }

    /// Returns whether [`delete_and_wake`](Self::delete_and_wake) sends wake-ups, and subscriptions receive
    /// them. If not, which is the default, no waiter sleeps. This must not send a request.
    #[doc(hidden)]
    fn can_wake(&self) -> bool {
        false
    }

    /// Lists the [head](mod@head) of a group of candidates for this many nodes, which is at least one. The
    /// default lists the whole group.
    #[doc(hidden)]
    fn head(
        &self,
        group: &str,
        _nodes: usize,
    ) -> impl Future<Output = Result<head::Head, DriverError>> + Send {
        let entries = self.list(Collection::Candidate, Selection::Group(group));
        async { Ok(head::Head { entries: entries.await?, cut: None }) }
    }

    /// Removes candidates, whatever their versions. Each comes with a number of nodes. If a labelled one stood
    /// before the end of the remaining [head](mod@head) for that number, the nodes of this head are woken.
    /// The default only removes.
    #[doc(hidden)]
    fn delete_and_wake(
        &self,
        leavers: &[(Key, usize)],
    ) -> impl Future<Output = Result<(), DriverError>> + Send {
        async move {
            let swaps: Vec<_> =
                leavers.iter().map(|(key, _)| Swap::delete(key.clone(), Condition::Always)).collect();
            self.compare_and_swap(&swaps).await.into_iter().try_for_each(|result| result.map(drop))
        }
    }

    /// Removes the tombstones and other remains of deleted entries. The default does nothing.
    ///
    /// This applies to entries whose group begins with `prefix` and that were deleted earlier than `before`,
    /// in milliseconds of [`time`](Self::time). The driver may assume that their names are not used again.
    fn purge(&self, _prefix: &str, _before: u64) -> impl Future<Output = Result<(), DriverError>> + Send {
        std::future::ready(Ok(()))
    }

    /// Opens a subscription, at first without topics; see [`Subscription::update`].
    fn subscribe(&self) -> impl Future<Output = Result<Self::Subscription, DriverError>> + Send;

    /// Returns settings and conditions of the store that endanger leases, worst first; empty if there are
    /// none.
    fn diagnose(&self) -> impl Future<Output = Result<Vec<Finding>, DriverError>> + Send;
}

/// A driver, or the client that it is built on, that can be opened from an address.
pub trait Connect: Sized {
    /// The settings in an address, and those that only code can set.
    type Config: Send + Sync;

    /// The kind of store. Errors show it in place of an address that cannot be parsed, which may contain a
    /// password.
    const KIND: &'static str;

    /// Parses an address. Errors quote no part of an address that cannot be parsed, because it may contain a
    /// password.
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] says what is wrong.
    fn parse(address: &str) -> Result<Self::Config, StoreErrorKind>;

    /// Returns the address without secrets.
    fn shown(config: &Self::Config) -> String;

    /// Opens the store.
    fn connect(config: &Self::Config) -> impl Future<Output = Result<Self, DriverError>> + Send;
}
