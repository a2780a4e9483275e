//! The options of `run` for holding a lease in shared mode, and for holding several leases at once.
//!
//! A *note* is data that an exclusive holder leaves for its successor.

use leasehold::{Lease, LeaseName};
use std::collections::BTreeSet;

/// Whether the lease is shared, and which others are held with it.
#[derive(Debug, clap::Args)]
pub struct Sharing {
    /// Hold NAME together with other sharers, like a reader of a read-write lock. A run without --shared runs beside none of them.
    ///
    /// All wait in one order, so no sharer joins while an earlier exclusive run waits. Sharers have the same fencing token, and
    /// neither get nor leave a note.
    #[arg(long, conflicts_with_all = ["limit", "crash_witness"])]
    pub shared: bool,

    /// Hold this lease too, exclusively. Repeat it for up to 64 names in all.
    ///
    /// The command runs only while all are held, and one --wait covers them all. Such runs never deadlock with each other, in
    /// whatever order they give the names. Only the first lease has files for notes.
    ///
    /// A note passes state to the next holder. If the first lease is shared, there are no such files. The
    /// notes of the other exclusive leases are discarded when the command starts.
    #[arg(long, value_name = "NAME", conflicts_with = "limit", value_parser = |name: &str| LeaseName::new(name))]
    pub and: Vec<LeaseName>,

    /// Like --and, but share this lease. If a name is also given as exclusive, that wins.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["limit", "crash_witness"])]
    #[arg(value_parser = |name: &str| LeaseName::new(name))]
    pub and_shared: Vec<LeaseName>,
}

impl Sharing {
    /// Returns the leases named by `--and` and `--and-shared`, without duplicates.
    pub(crate) fn others(&self) -> BTreeSet<LeaseName> {
        self.and.iter().chain(&self.and_shared).cloned().collect()
    }

    /// Configures `lease` with `--shared`, `--and` and `--and-shared`.
    pub(crate) fn apply(&self, lease: Lease) -> Lease {
        let lease = if self.shared { lease.shared() } else { lease };
        let lease = self.and.iter().fold(lease, Lease::and);
        self.and_shared.iter().fold(lease, Lease::and_shared)
    }
}
