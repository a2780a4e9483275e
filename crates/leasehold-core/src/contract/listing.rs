//! Reading and pruning a large store, page by page.
//!
//! A *roster* is the list of the candidates for one lease. A *fence mark* is the highest fencing token of a
//! lease that a resource has accepted.

use crate::{Candidacy, LeaseName, StoreError};
use futures_util::stream::BoxStream;
use std::{collections::HashMap, time::Duration};

/// A lazy stream of pages: each page is requested only when the stream is polled. Stop at the first error.
pub type Paged<'a, T> = BoxStream<'a, Result<T, StoreError>>;

/// The candidates of many leases; see [`Roster::rosters`](crate::Roster::rosters).
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Rosters {
    /// The candidates of each lease, in the order of their rank. Leases without any may be missing.
    pub candidates: HashMap<LeaseName, Vec<Candidacy>>,
    /// Whether `candidates` covers every lease in the store, so that other leases need no further request.
    pub is_complete: bool,
}

impl Rosters {
    /// Returns the candidates of one lease.
    #[must_use]
    pub fn of(&self, name: &LeaseName) -> &[Candidacy] {
        self.candidates.get(name).map_or(&[], Vec::as_slice)
    }
}

/// What [`LeaseStore::prune_pages`](crate::LeaseStore::prune_pages) removes. At least one of `unused_for` and
/// `retired` must be set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PruneOptions {
    /// Removes only leases whose last term ended longer ago than this. Stores without a clock of their own,
    /// such as SQLite and etcd, do not record that time, and reject this option.
    pub unused_for: Option<Duration>,
    /// Removes only names that begin with this prefix. The caller promises that the removed names are
    /// **never used again**, so their notes and fence marks go too, on every store. Their tokens are then
    /// refused as never issued. If such a name is used again, its tokens may repeat, and old ones may be
    /// accepted. Names with candidates, a schedule or a running group are kept. So are the marks of the
    /// name `leasehold`, among which the store has its own entries.
    pub retired: Option<LeaseName>,
    /// Removes nothing, and reports what would be removed now.
    pub dry_run: bool,
}

/// The result of pruning one page.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Pruned {
    /// How many leases or fence marks were looked at.
    pub examined: usize,
    /// The leases that were removed.
    pub leases: Vec<LeaseName>,
    /// How many fence marks were removed.
    pub marks: usize,
    /// How many vacant leases were kept, despite the retired prefix, because their names are still in use.
    pub in_use: usize,
    /// Entries that stay because they are damaged, or of another version.
    pub unreadable: Vec<StoreError>,
}
