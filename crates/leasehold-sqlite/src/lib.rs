//! The embedded store of leasehold: leases for the processes of one host, in one SQLite file.
//!
//! ```no_run
//! # async fn open() -> Result<(), leasehold_core::StoreError> {
//! let store = leasehold_sqlite::SqliteStore::open("sqlite:/var/lib/app/leases.db").await?;
//! # Ok(()) }
//! ```
//!
//! - [`SqliteStore`] is the store. Open it with an address, as above, or with a [`Config`].
//! - [`migrate()`] upgrades a file that has the previous schema.
//! - [`SqliteDriver`] is the [driver](leasehold_core::driver) beneath the store. It keeps versioned entries,
//!   on which `leasehold-core` implements leases.
//!
//! [`docs/semantics/sqlite.md`](https://docs.rs/crate/leasehold-sqlite/latest/source/docs/semantics/sqlite.md)
//! lists the store's guarantees and limits.
//!
//! # Map
//! The private modules, for contributors:
//!
//! ```text
//! driver, shared        SqliteDriver: passes requests to a thread that reads and one that writes
//! worker, writer        those threads; queued writes share a transaction
//! database, entries     one thread's connection, and the rows
//! open, files, migrate  opening or creating the files, and upgrading the schema
//! subscription, wake    notifications, by file events and by polling
//! session               crash detection: a file lock that is released when this process exits
//! boot, shared_boot_id  the host's boot, whose clock the stored times belong to
//! busy_wait             how long a request waits for other processes
//! diagnose, disk        conditions of the host that endanger leases
//! platform              what differs between Unix and Windows
//! config, error         the address, and failures
//! ```

mod boot;
mod busy_wait;
mod config;
mod database;
mod diagnose;
mod disk;
mod driver;
mod entries;
mod error;
mod files;
mod migrate;
mod open;
mod platform;
mod session;
mod shared;
mod shared_boot_id;
mod subscription;
mod wake;
mod worker;
mod writer;

pub use boot::HostClock;
pub use config::{Config, MAX_PATIENCE, MIN_SAFETY_POLL};
pub use driver::{SqliteDriver, SqliteStore};
#[doc(hidden)]
pub use files::{check_local, inode, real_path};
pub use migrate::migrate;
pub use subscription::SqliteSubscription;

/// Opens a store for `leasehold::connect`. This non-generic wrapper makes the compiler instantiate the
/// store's code in this crate instead of in `leasehold`.
#[doc(hidden)]
#[inline(never)]
pub fn open_shared(address: &str) -> leasehold_core::driver_store::Opening<'_> {
    SqliteStore::open_shared(address)
}
